// Uses the page as an operator would. `run` starts this file. Each step waits for a state that lasts until the next step.

/** @import { Page } from "playwright-core" */
/** @import { TestContext } from "node:test" */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, describe, test } from "node:test";
import { Cluster, PATIENCE_MS, eventually } from "./cluster.mjs";
import { enlarged } from "./large.mjs";

// Unlike `import`, `require` looks into NODE_PATH.
const require = createRequire(import.meta.url);
const { QUORAL = "", CHROMIUM, SCREENSHOTS } = process.env;
const browser = await require("playwright-core").chromium.launch({ executablePath: CHROMIUM, args: ["--disable-gpu"] });
const MARKUP = '<script>document.title = "ran"</script><img src=x>';

/** The test fails if the page throws, breaks its policy, or sends anything but a GET to a node. @param {TestContext} t @param {number} nodes */
async function setUp(t, nodes, isSecure = false) {
  const cluster = new Cluster(QUORAL, isSecure);
  const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, ignoreHTTPSErrors: true });
  const faults = [];
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (line) => line.text().includes("Content Security Policy") && faults.push(line.text()));
  page.on("request", (sent) => (sent.method() !== "GET" || new URL(sent.url()).hostname !== "127.0.0.1") && faults.push(sent.url()));
  t.after(async () => {
    await page.close();
    await cluster.close();
    assert.deepEqual(faults, []);
  });
  await cluster.found(nodes, 64);
  return { cluster, page };
}

/** @param {Page} page @param {string} selector @param {string | RegExp} hasText */
async function sees(page, selector, hasText) {
  await page.locator(selector).filter({ hasText, visible: true }).first().waitFor().catch(async () => {
    assert.fail(`${selector} does not show ${hasText}. The page says:\n${await page.innerText("body")}`);
  });
}

/** @param {Page} page @param {string} name */
async function screenshot(page, name) {
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${name}.png`, fullPage: true });
}

/** Checks width, contrast and labels: dark on a phone, and light on a desktop. @param {Page} page @param {string} name */
async function isReadable(page, name) {
  await page.evaluate(`if (!window.axe) { ${require("axe-core").source} }`);
  for (const [colorScheme, width] of [["dark", 360], ["light", 1280]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 900 });
    await screenshot(page, `${name}-${width}`);
    assert.ok(await page.evaluate("document.documentElement.scrollWidth") <= width, `${name} is wider than ${width}`);
    const { violations } = await page.evaluate('axe.run({ runOnly: ["wcag2a", "wcag2aa"], resultTypes: ["violations"], preload: false })');
    assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`), []);
  }
}

/** @param {Page} page @param {string} key */
async function find(page, key) {
  await page.getByRole("link", { name: "Find a key" }).press("Enter");
  await page.getByLabel("Key", { exact: true }).fill(key);
  await page.keyboard.press("Enter");
}

describe("the page", { concurrency: 2 }, () => {
  after(() => browser.close());

  test("follows a node that dies, comes back and catches up", async (t) => {
    const { cluster, page } = await setUp(t, 3);
    // With about one hint a second, n3 catches up until n2 is restarted.
    await cluster.kill(2);
    cluster.start(2, { QUORAL_HINTS_RATE_BYTES: "1024" });
    await cluster.ready(2);
    await page.goto(cluster.url(1));
    await sees(page, "[role=status]", "Healthy");
    await eventually(async () => assert.equal(await page.innerText("#verdict h1"), (await cluster.run("status")).split("\n")[0]));

    await cluster.kill(3);
    await sees(page, "summary", /n3 is down since .*Start it again/);
    await page.locator("[data-id=away] summary").press("Enter");
    writeFileSync(`${cluster.dir}/rows`, Array.from({ length: 600 }, (_, at) => `{"key":"k${at}","value":"v"}\n`).join(""));
    await cluster.run("load", "rows", "--endpoints", `127.0.0.1:${cluster.ports[2]}`);
    await sees(page, "h1", /Writes fine, reads fine. n3 is down for .* hints wait for it/);
    await sees(page, "li", "64 of 64 partitions lack a replica");
    await sees(page, "#ring", "2 of 3");
    await screenshot(page, "down");
    // The focus has survived the refreshes.
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await sees(page, "dialog", "start it again on its data");
    await screenshot(page, "manual");
    await page.keyboard.press("Escape");
    await find(page, "k1");
    await sees(page, "#replicas tr", /n3.*no answer/);
    await page.getByRole("link", { name: "Overview" }).click();

    cluster.start(3);
    await sees(page, "summary", /n3 (is|are) catching up/);
    await sees(page, "[aria-label=Hints]", /for n3.* left/);
    await screenshot(page, "catching-up");
    await cluster.kill(2);
    cluster.start(2);
    await sees(page, "[role=status]", "Healthy");
    await sees(page, "[aria-label=Hints]", "None wait");

    await Promise.all([cluster.kill(2), cluster.kill(3)]);
    await sees(page, "h1", "Writes fail, reads fail.");
    await sees(page, "summary", "bring back n2, n3");
    await sees(page, "#ring", /1 of 3.*64 without a quorum/);
    await screenshot(page, "failing");
    await cluster.kill(1);
    await sees(page, "[role=alert]", "The node does not answer. What you see is from");
    await screenshot(page, "no-contact");
    cluster.start(1);
    await page.locator("#contact p").waitFor({ state: "detached" });
  });

  test("follows a node that joins, which then shows the time before its start", async (t) => {
    const { cluster, page } = await setUp(t, 3);
    await cluster.run("put", "early", "v");
    await page.goto(cluster.url(2));
    await cluster.add(4);
    await sees(page, "summary", "n4 is waiting to join");
    // A frozen node holds the change up.
    cluster.processes.get(4).kill("SIGSTOP");
    const commit = eventually(async () => {
      const plan = JSON.parse(await cluster.run("cluster", "plan", "-o", "json"));
      if (plan.staged.length) await cluster.run("cluster", "commit", "--version", String(plan.version));
    });
    await sees(page, "summary", "The change of nodes waits for n4");
    await sees(page, "[aria-label=Transfers]", /partitions move.*n4gets \d+/);
    await screenshot(page, "joining");
    cluster.processes.get(4).kill("SIGCONT");
    await commit;
    await page.goto(cluster.url(4));
    await sees(page, "[role=status]", "Healthy");
    await sees(page, "#ring", "4 of 4");
    await page.getByRole("img", { name: /writes up to 0\.[1-9]/ }).waitFor();
    await page.getByLabel("Filter nodes").fill("n4");
    await page.locator("#nodes td button").press("Enter");
    await sees(page, "dialog", `127.0.0.1:${cluster.ports[4]}`);
    await sees(page, "figcaption", "reads 0");
    await screenshot(page, "node");
  });

  test("shows keys as text, and without a login only on loopback", async (t) => {
    const { cluster, page } = await setUp(t, 1);
    await cluster.run("put", MARKUP, MARKUP);
    await cluster.run("backup", "create", "backups");
    const answer = await page.goto(cluster.url(1));
    assert.match(answer.headers()["content-security-policy"], /default-src 'none'; script-src 'self';/);
    await assert.rejects(page.evaluate('document.body.innerHTML = "<b>"'), /TrustedHTML/);
    await sees(page, "[aria-label=Backups]", /default\d+ (s|min) ago/);
    await page.getByRole("link", { name: "Busy and slow" }).click();
    await page.getByRole("button", { name: MARKUP }).first().press("Enter");
    await sees(page, "#replicas", `All replicas hold the same version.${MARKUP} is in partition`);
    assert.equal(await page.locator("main script, main img").count(), 0);
    await screenshot(page, "key");
    await find(page, "a\u009b\u202eb");
    await sees(page, "#replicas", "a\\xc2\\x9b\\xe2\\x80\\xaeb is in partition");
    await find(page, "\\xff +&%");
    await sees(page, "#replicas", "No home replica has this key.");
    await find(page, MARKUP.replace("<", "\\x3c"));
    await sees(page, "#replicas", "All replicas hold the same version.");

    await page.setExtraHTTPHeaders({ "x-forwarded-for": "192.0.2.1" });
    await find(page, "k");
    await sees(page, "#replicas", "only on loopback");
    await page.getByRole("link", { name: "Busy and slow" }).click();
    await sees(page, "#busiest td", "hidden");
    assert.doesNotMatch(await page.innerText("#busiest"), /script/);
    for (const path of ["cluster", "top", "key?key=k"]) {
      assert.equal((await fetch(`${cluster.url(1)}page/data/${path}`, { headers: { origin: "http://site.example" } })).status, 403);
    }
    assert.equal((await fetch(`${cluster.url(1)}page/data/key?key=`)).status, 400);
  });

  test("shows histories, and the node for which one waits", async (t) => {
    const { cluster, page } = await setUp(t, 3);
    await cluster.run("keyspace", "create", "shop", "--conflicts", "cas", "--history");
    await cluster.run("keyspace", "create", "late", "--conflicts", "cas");
    await cluster.kill(3);
    await eventually(() => cluster.run("keyspace", "update", "late", "--history"));
    await page.goto(cluster.url(1));
    await sees(page, "summary", "Switching a history on waits for n3");
    await page.getByRole("link", { name: "Keyspaces" }).click();
    await sees(page, "#keyspace-list tr", /^shop.*lag \d+ s$/);
    const [, earliest] = (await page.innerText("#keyspace-list")).match(/(\S+Z) to now/) ?? [];
    assert.ok(Math.abs(Date.now() - Date.parse(earliest ?? "")) < 600_000, `shop is restorable from ${earliest}`);
    await sees(page, "#keyspace-list tr", /^late.*–\s*enabling$/);
    await sees(page, "#keyspace-list", "Histories keep changes for 2 days");
    assert.doesNotMatch(await page.innerText("#keyspace-list"), /@history/);
    await isReadable(page, "histories");
  });

  test("asks for a token, and shows what its user may see", async (t) => {
    const { cluster, page } = await setUp(t, 1, true);
    const token = await eventually(() => cluster.run("user", "add", "ada", "--monitor", "--read", "default:open"));
    const reader = await cluster.run("user", "add", "bob", "--read", "default");
    await page.goto(cluster.url(1).replace("https", "http"));
    await sees(page, "[role=alert]", "must not travel in plain text");
    await page.getByRole("link", { name: cluster.url(1) }).click();
    for (const [typed, selector, text] of [["wrong", "#refusal", "qrl_"], [reader, "#refusal", "monitor"], [token, "h1", "Writes fine"]]) {
      await page.getByLabel("Token").fill(typed);
      await screenshot(page, "login");
      await page.keyboard.press("Enter");
      await sees(page, selector, text);
    }
    for (const key of ["open-door", "secret"]) await cluster.run("put", key, "v");
    await page.setExtraHTTPHeaders({ "x-forwarded-for": "192.0.2.1" });
    await page.reload();
    await page.getByRole("link", { name: "Busy and slow" }).click();
    await sees(page, "#busiest", "open-door");
    assert.doesNotMatch(await page.content(), /secret|qrl_\w/);
    await find(page, "secret");
    await sees(page, "#replicas .tinted", "ada");
    await cluster.run("user", "revoke", "ada", "--monitor");
    await sees(page, "#refusal", "monitor");
    assert.ok(await page.isHidden("#cluster"));
  });

  test("stays readable with 100 nodes and 1000 keyspaces", async (t) => {
    const { cluster, page } = await setUp(t, 1);
    const json = { ...enlarged(await (await fetch(`${cluster.url(1)}page/data/cluster`)).json()), refresh_ms: PATIENCE_MS };
    await page.route("**/data/cluster", (route) => route.fulfill({ json }));
    await page.goto(cluster.url(1));
    await sees(page, "summary", "All 33 nodes of zone eu-west-1c are down");
    await sees(page, "[aria-label=Backups]", "tenant-5is being restored");
    await sees(page, "[aria-label=Backups]", "Saving keyspace tenant-764 of 256 partitions");
    await isReadable(page, "large");
    assert.ok(await page.evaluate("document.body.scrollHeight") < 2000, "the overview fills about two screens");
    await page.locator("#charts").press("Shift+ArrowLeft");
    await sees(page, "figcaption", `waiting ${json.hour.at(-7)[1].hints.toLocaleString("en")}`);
    await page.getByRole("button", { name: "1 disk full" }).press("Enter");
    assert.deepEqual(await page.locator("#nodes td button").allInnerTexts(), ["quoral-40"]);
    await page.getByRole("link", { name: "Keyspaces" }).click();
    await sees(page, "#keyspace-list tbody tr:first-child", "tenant-777writes fail");
    await sees(page, "#keyspace-list tr", /^Orders+servingDynamoDB table.*ttl attribute: ends20 indexes/);
    await screenshot(page, "keyspaces");
    assert.ok(await page.locator("#keyspace-list .scroll").evaluate((list) => list.scrollWidth <= list.clientWidth), "all columns fit");
    await page.getByRole("button", { name: "Show all 1,000" }).click();
    await sees(page, "#keyspace-list tr:last-child", /^@transactionsservinginternal.*not needed/);
  });

  test("knows each topic of `status`, and names only sections that the manual has", () => {
    const findings = readFileSync("src/frontend/http/page/assets/findings.js", "utf8");
    const topics = [...readFileSync("src/report/status/notes.rs", "utf8").matchAll(/^ +\(("\w+"), /gm)];
    const sections = [...findings.matchAll(/section(?::| =) "([^"]+)"/g)];
    assert.ok(topics.length > 10 && sections.length > 10);
    for (const [, topic] of topics) assert.ok(findings.includes(`topic: ${topic}`), topic);
    for (const [, section] of sections) assert.ok(readFileSync("docs/trouble.md", "utf8").includes(`\n## ${section}\n`), section);
  });
});
