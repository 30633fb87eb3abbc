// The SDK for JavaScript, ElectroDB, Dynamoose, connect-dynamodb, Auth.js and aws-lite. main.py describes the environment.
import assert from "node:assert/strict";
import { once } from "node:events";
import { DynamoDBAdapter } from "@auth/dynamodb-adapter";
import awsLite from "@aws-lite/client";
import { ConditionalCheckFailedException, DynamoDB, waitUntilTableExists } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocument, paginateScan } from "@aws-sdk/lib-dynamodb";
import connectDynamodb from "connect-dynamodb";
import dynamoose from "dynamoose";
import { Entity } from "electrodb";
import express from "express";
import session from "express-session";

const endpoint = new URL(process.env.ENDPOINT).origin;
const client = new DynamoDB({ endpoint });
const documents = DynamoDBDocument.from(client, { marshallOptions: { removeUndefinedValues: true } });

/** Creates a table with the keys that Auth.js expects. @param {string} TableName */
async function createTable(TableName) {
  const key = (hash, range) => [{ AttributeName: hash, KeyType: "HASH" }, { AttributeName: range, KeyType: "RANGE" }];
  await client.createTable({
    TableName,
    BillingMode: "PAY_PER_REQUEST",
    AttributeDefinitions: ["pk", "sk", "GSI1PK", "GSI1SK"].map((AttributeName) => ({ AttributeName, AttributeType: "S" })),
    KeySchema: key("pk", "sk"),
    GlobalSecondaryIndexes: [{ IndexName: "GSI1", KeySchema: key("GSI1PK", "GSI1SK"), Projection: { ProjectionType: "ALL" } }],
  });
  await waitUntilTableExists({ client, maxWaitTime: 60 }, { TableName });
}

async function sdk() {
  const TableName = "things";
  await createTable(TableName);
  const Key = { pk: "p", sk: "a" };
  const Item = { ...Key, big: 10n ** 30n, bytes: Uint8Array.of(0, 255), set: new Set(["x"]), list: [null, { yes: true }] };
  const create = { TableName, Item, ConditionExpression: "attribute_not_exists(pk)" };
  await documents.put(create);
  await assert.rejects(documents.put(create), ConditionalCheckFailedException);
  assert.deepEqual((await documents.get({ TableName, Key })).Item, Item);

  const puts = ["c", "b"].map((sk) => ({ PutRequest: { Item: { pk: "p", sk } } }));
  await documents.batchWrite({ RequestItems: { [TableName]: puts } });
  const found = [];
  for await (const page of paginateScan({ client: documents, pageSize: 2 }, { TableName })) {
    found.push(page.Items.map(({ sk }) => sk));
  }
  assert.deepEqual(found, [["a", "b"], ["c"]]);
}

async function electrodb() {
  await createTable("tasks");
  const field = (name, ...composite) => ({ field: name, composite });
  const schema = {
    model: { service: "work", entity: "task", version: "1" },
    attributes: { id: { type: "string" }, owner: { type: "string" }, hours: { type: "number", default: 1 } },
    indexes: {
      byId: { pk: field("pk", "id"), sk: field("sk") },
      byOwner: { index: "GSI1", pk: field("GSI1PK", "owner"), sk: field("GSI1SK", "id") },
    },
  };
  const Task = new Entity(schema, { client: documents, table: "tasks" });
  await Task.put(["a", "b", "c"].map((id) => ({ id, owner: "ada" }))).go();
  await assert.rejects(Task.create({ id: "a", owner: "bob" }).go(), /conditional request failed/);
  await Task.patch({ id: "b" }).set({ owner: "bob" }).add({ hours: 2 }).go();
  const ofAda = await Task.query.byOwner({ owner: "ada" }).go({ order: "desc", limit: 1, pages: "all" });
  assert.deepEqual(ofAda.data.map(({ id }) => id), ["c", "a"]);
  const long = await Task.scan.where(({ hours }, { gt }) => gt(hours, 1)).go();
  assert.deepEqual(long.data, [{ id: "b", owner: "bob", hours: 3 }]);
}

async function dynamooseModels() {
  dynamoose.aws.ddb.set(new dynamoose.aws.ddb.DynamoDB({ endpoint }));
  const Cat = dynamoose.model("Cat", { id: Number, breed: { type: String, index: true }, age: Number }, { expires: 3_600_000 });
  await Cat.create({ id: 1, breed: "manx", age: 2 });
  await assert.rejects(Cat.create({ id: 1 }), { name: "ConditionalCheckFailedException" });
  await Cat.batchPut([{ id: 2, breed: "manx", age: 7 }, { id: 3, breed: "siamese", age: 9 }]);
  assert.equal((await Cat.update({ id: 1 }, { $ADD: { age: 1 } })).age, 3);
  const old = await Cat.query("breed").eq("manx").where("age").gt(5).exec();
  assert.deepEqual(old.map(({ id }) => id), [2]);
  await Cat.delete(2);
  assert.equal((await Cat.scan().count().exec()).count, 2);
  assert.equal((await client.describeTimeToLive({ TableName: "Cat" })).TimeToLiveDescription.TimeToLiveStatus, "ENABLED");
}

async function sessions() {
  const Store = connectDynamodb({ session });
  const app = express().use(session({ store: new Store({ client }), secret: "test", resave: false, saveUninitialized: false }));
  app.get("/visit", (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)));
  app.get("/look", (request, response) => response.json(request.session.visits ?? 0));
  app.get("/logout", (request, response) => request.session.destroy(() => response.json(0)));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");

  let cookie = "";
  const visits = [];
  for (const path of ["visit", "visit", "look", "logout", "look"]) {
    const response = await fetch(`http://127.0.0.1:${server.address().port}/${path}`, { headers: { cookie } });
    cookie ||= response.headers.get("set-cookie").split(";")[0];
    visits.push(await response.json());
  }
  assert.deepEqual(visits, [1, 2, 2, 0, 0]);
  server.close();
}

async function authjs() {
  await createTable("next-auth");
  const adapter = DynamoDBAdapter(documents);
  const { id } = await adapter.createUser({ email: "ada@example.com", emailVerified: null });
  const account = { provider: "test", providerAccountId: "7" };
  await adapter.linkAccount({ ...account, userId: id, type: "oauth" });
  await adapter.updateUser({ id, name: "Ada" });
  assert.equal((await adapter.getUserByEmail("ada@example.com")).id, id);
  assert.equal((await adapter.getUserByAccount(account)).name, "Ada");

  const expires = new Date("2100-01-01");
  await adapter.createSession({ sessionToken: "s", userId: id, expires: new Date() });
  await adapter.updateSession({ sessionToken: "s", expires });
  assert.deepEqual((await adapter.getSessionAndUser("s")).session.expires, expires);

  const link = { identifier: "ada@example.com", token: "once", expires };
  await adapter.createVerificationToken(link);
  assert.deepEqual(await adapter.useVerificationToken(link), link);
  assert.equal(await adapter.useVerificationToken(link), null);
  await adapter.deleteUser(id);
  assert.equal((await client.scan({ TableName: "next-auth" })).Count, 0);
}

/** This client writes its own JSON, and sends its option `paginate` along. */
async function lite() {
  const { DynamoDB: db } = await awsLite({ endpoint, plugins: [import("@aws-lite/dynamodb")] });
  const TableName = "lite";
  await createTable(TableName);
  const items = ["a", "b", "c"].map((sk) => ({ pk: "cart", sk, paid: false, note: null }));
  await db.BatchWriteItem({ RequestItems: { [TableName]: items.map((Item) => ({ PutRequest: { Item } })) } });
  const query = { TableName, KeyConditionExpression: "pk = :pk", ExpressionAttributeValues: { ":pk": "cart" }, Limit: 2 };
  assert.deepEqual((await db.Query({ ...query, paginate: false })).Items, items.slice(0, 2));
  assert.deepEqual((await db.Query({ ...query, paginate: true })).Items, items);
  const Key = { pk: "cart", sk: "a" };
  await db.UpdateItem({ TableName, Key, UpdateExpression: "SET paid = :yes", ExpressionAttributeValues: { ":yes": true } });
  assert.equal((await db.GetItem({ TableName, Key })).Item.paid, true);
  const again = db.PutItem({ TableName, Item: Key, ConditionExpression: "attribute_not_exists(pk)" });
  await assert.rejects(again, { code: "ConditionalCheckFailedException" });
  await db.DeleteItem({ TableName, Key });
  assert.equal((await db.Scan({ TableName, paginate: false })).Count, 2);
}

for (const program of [sdk, electrodb, dynamooseModels, sessions, authjs, lite]) {
  console.log(program.name);
  await program();
}
