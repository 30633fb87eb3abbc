package programs;

import com.amazonaws.services.dynamodbv2.AcquireLockOptions;
import com.amazonaws.services.dynamodbv2.AmazonDynamoDBLockClient;
import com.amazonaws.services.dynamodbv2.AmazonDynamoDBLockClientOptions;
import com.amazonaws.services.dynamodbv2.CreateDynamoDBTableOptions;
import java.io.IOException;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider;
import software.amazon.awssdk.core.SdkBytes;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.dynamodb.DynamoDbClient;
import software.amazon.awssdk.services.dynamodb.model.AttributeDefinition;
import software.amazon.awssdk.services.dynamodb.model.AttributeValue;
import software.amazon.awssdk.services.dynamodb.model.ConditionalCheckFailedException;
import software.amazon.awssdk.services.dynamodb.model.KeySchemaElement;
import software.amazon.awssdk.services.dynamodb.model.ProvisionedThroughput;

/** The SDK for Java, and the DynamoDB lock client. main.py describes the environment. */
public final class Programs {
  private static final String FILES = "files";
  private static final String LOCKS = "locks";

  private Programs() {}

  private static void expect(Object wanted, Object got) {
    if (!Objects.equals(wanted, got)) {
      throw new AssertionError("expected " + wanted + ", but got " + got);
    }
  }

  private static DynamoDbClient connect(String variable) {
    return DynamoDbClient.builder()
        .endpointOverride(URI.create(System.getenv(variable)))
        .region(Region.US_EAST_1)
        .credentialsProvider(EnvironmentVariableCredentialsProvider.create())
        .build();
  }

  private static void items(DynamoDbClient client) {
    client.createTable(table -> table.tableName(FILES).billingMode("PAY_PER_REQUEST")
        .attributeDefinitions(AttributeDefinition.builder().attributeName("id").attributeType("S").build())
        .keySchema(KeySchemaElement.builder().attributeName("id").keyType("HASH").build()));
    client.waiter().waitUntilTableExists(table -> table.tableName(FILES));
    var content = AttributeValue.fromB(SdkBytes.fromByteArray(new byte[] {0, -1}));
    var ids = List.of("a", "b", "c");
    for (var id : ids) {
      client.putItem(put -> put.tableName(FILES).item(Map.of("id", AttributeValue.fromS(id), "content", content)));
    }
    var scanned = client.scanPaginator(scan -> scan.tableName(FILES).limit(2)).items();
    expect(ids, scanned.stream().map(item -> item.get("id").s()).sorted().toList());

    var key = Map.of("id", AttributeValue.fromS("a"));
    try {
      client.deleteItem(delete -> delete.tableName(FILES).key(key).conditionExpression("attribute_not_exists(content)"));
      throw new AssertionError("the condition was ignored");
    } catch (ConditionalCheckFailedException expected) {
      expect(content, client.getItem(get -> get.tableName(FILES).key(key)).item().get("content"));
    }
  }

  private static AmazonDynamoDBLockClient lockClient(DynamoDbClient client, String owner) {
    return new AmazonDynamoDBLockClient(AmazonDynamoDBLockClientOptions.builder(client, LOCKS)
        .withOwnerName(owner).withLeaseDuration(5L).withCreateHeartbeatBackgroundThread(false).build());
  }

  private static void locks(DynamoDbClient one, DynamoDbClient other) throws IOException, InterruptedException {
    var capacity = ProvisionedThroughput.builder().readCapacityUnits(5L).writeCapacityUnits(5L).build();
    AmazonDynamoDBLockClient.createLockTableInDynamoDB(CreateDynamoDBTableOptions.builder(one, capacity, LOCKS).build());
    one.waiter().waitUntilTableExists(table -> table.tableName(LOCKS));
    var leader = AcquireLockOptions.builder("leader").build();
    try (var ada = lockClient(one, "ada"); var bob = lockClient(other, "bob"); var first = ada.acquireLock(leader)) {
      first.sendHeartBeat();
      expect(List.of("ada"), bob.getAllLocksFromDynamoDB(false).map(lock -> lock.getOwnerName()).toList());
      // The first owner sends no further heartbeat, so the second gets the lock when the lease has ended.
      try (var second = bob.acquireLock(leader)) {
        expect(true, first.isExpired());
        expect(false, ada.releaseLock(first));
        expect(true, bob.releaseLock(second));
      }
      expect(0L, ada.getAllLocksFromDynamoDB(false).count());
    }
  }

  public static void main(String[] arguments) throws IOException, InterruptedException {
    try (var one = connect("ENDPOINT"); var other = connect("OTHER_ENDPOINT")) {
      items(one);
      locks(one, other);
    }
  }
}
