// Indexes through the command line and the dashboard.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";
import { browserTest } from "../../harness/chromium.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { go, inspect, press, shows, visit } from "../admin/browser.ts";

const hostile = "<b>ada\u001b[2J/../&x=1";
const byOwner = { on: ["owner"], orderBy: "rank" };
const byEmail = { on: ["email"], unique: true };
const byTag = { on: ["tags"] };
const tooManyTags = Array.from({ length: 200 }, (_, at) => at);

function item(indexes) {
  const fields = z.record(z.string(), z.unknown());
  const methods = { set: { input: fields, output: z.void() } };
  return defineSession("item", { version: 1, shards: 3, state: fields, indexes, methods });
}

async function start(indexes) {
  const cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  const admin = { bindAddress: "127.0.0.1:0", tokens: { viewer: { tokenPath: "viewer.token" } } };
  await cluster.declare("a", [], { plugins: { admin } });
  const config = ["--config", cluster.configPath("a")];
  let node;
  let definition;
  /** Restarts the node with other indexes. */
  const deploy = async (indexes) => {
    await node?.stop();
    node = await createNode({ config: cluster.configPath("a"), log() {} });
    definition = item(indexes);
    await node.host(definition, {
      create: () => ({}),
      set: (fields, { state }) => void Object.assign(state, fields),
    }).whenReady();
  };
  await deploy(indexes);
  return {
    config,
    deploy,
    folder: cluster.folder,
    set: (key: string, fields) => node.session(definition, key).set(fields, { timeout: "60s" }),
    sessions: (...words: string[]) => sessions(...words, ...config),
    async [Symbol.asyncDispose]() {
      await node.stop();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

/** Runs `mycnet sessions`, and returns all that it prints, with its exit code. */
async function sessions(...words: string[]): Promise<string> {
  const { code, stdout, stderr } = await runMycnet(["sessions", ...words]);
  return [...stdout, ...stderr, `exit ${code}`].join("\n");
}

const keysIn = (text: string) =>
  text.split("\n").filter((it) => it.startsWith("{")).map((it) => JSON.parse(it).key);

clusterTest("a query takes values of every type, ranges and cursors", async () => {
  await using it = await start({ byOwner });
  await Promise.all([
    ...[1, 2, 3, 4].map((rank) => it.set(`k${rank}`, { owner: "ada", rank })),
    it.set(hostile, { owner: hostile, rank: 0 }),
    it.set("text", { owner: "30", rank: new Date("2026-01-31T10:00:00Z") }),
    it.set("big", { owner: 30n, rank: -5n }),
  ]);
  const query = (...words: string[]) => it.sessions("query", "item", "byOwner", ...words);
  const keys = async (...words: string[]) => keysIn(await query(...words, "--json"));
  assert.deepEqual(await keys("owner=ada", "rank:gt=1", "rank:lte=3"), ["k2", "k3"]);
  assert.deepEqual(await keys('owner="30"', "rank:gte=2026-01-31"), ["text"]);
  assert.deepEqual(await keys("owner=30n", "rank:lt=-4n"), ["big"]);

  const first = await query("owner=ada", "--order", "desc", "--limit", "3");
  const [, cursor] = /^k4 .*\nk3 .*\nk2 .*\nThere are more.* --after (\S+)$/m.exec(first)!;
  assert.deepEqual(await keys("owner=ada", "--order", "desc", "--after", cursor), ["k1"]);
  assert.equal(await query("owner=ada", "--count"), "4\nexit 0");
  assert.equal(await query("owner=ada", "--count", "--json"), '{"count":4}\nexit 0');

  const shown = await query(`owner=${hostile}`, "--states");
  assert.match(shown, /^"<b>ada\\u001b.*\{"owner":"<b>ada\\u001b/m);
  assert.ok(!shown.includes("\u001b"));
  assert.match(
    await query("owner=30"),
    /None were found.\n.* a number.*owner='"30"'.*30n.\nexit 0/,
  );
  assert.match(await query("ownr=ada"), /no field "ownr".*"owner".*exit 1/s);
  for (const flags of [[], ["--count"]]) {
    assert.match(await query("owner=ada", "--partition", "a", ...flags), /without partitions/);
  }
  assert.match(await query("owner=ada", "--count", "--states"), /with --count.*exit 2/s);
  assert.match(await it.sessions("query", "item"), /expected <type> <index>.*exit 2/s);
  assert.match(
    await it.sessions("check-index", "item", "byOwner", "x"),
    /does not take "x".*exit 2/s,
  );
});

clusterTest("the commands show, check, rebuild and drop indexes", async () => {
  await using it = await start({ byOwner });
  await it.set("ada", { owner: "ada", rank: 1, email: "same" });
  await it.set(hostile, { email: "same", tags: tooManyTags });
  await it.deploy({ byEmail, byTag });
  const described = await waitFor(
    "the builds end",
    () => it.sessions("indexes", "item"),
    (text) => /has duplicates/.test(text) && /blocked/.test(text),
  );
  assert.match(described, /^byOwner +owner +rank +no +no +ready +3\/3 shards$/m);
  assert.match(described, /^ {2}"<b>ada\\u001b.*", "ada"$/m);
  assert.match(described, /KEY +PROBLEM\n"<b>ada\\u001b.*128/);
  assert.match(described, /No running host declares "byOwner" on \[owner\], ordered by rank/);
  assert.ok(!described.includes("\u001b"));
  // On a busy machine, an overview may leave the indexes out.
  const overview = (pattern: RegExp, ...words: string[]) =>
    waitFor(`${pattern}`, () => it.sessions(...words), (text) => pattern.test(text));
  await overview(/"byTag" of "item" is blocked \(2\/3 shards, 2 sessions read/);
  await overview(/^byTag +tags .* blocked .*^SHARD/ms, "item");
  await overview(/"indexes":\[\{"name":"byEmail"/, "item", "--json");

  const token = Deno.readTextFileSync(`${it.folder}/viewer.token`).trim();
  for (const words of [[], ["item"]]) {
    const seen = await it.sessions(...words, "--token", token);
    assert.match(seen, /^item +disk.*exit 0$/ms);
    assert.doesNotMatch(seen, /byTag|error/);
  }
  assert.match(await it.sessions("indexes", "item", "--token", token), /exit 4/);

  const faulty = await it.sessions("check-index", "item", "byEmail");
  assert.match(faulty, /2 sessions, 2 entries, 2 faults.*Change or delete the sessions.*exit 1/s);
  assert.doesNotMatch(faulty, /rebuild-index/);
  assert.match(await it.sessions("check-index", "item", "byTag"), /is blocked.*exit 1/s);
  await it.set(hostile, { email: "other", tags: [] });
  assert.match(await it.sessions("rebuild-index", "item", "byEmail"), /Started.*exit 0/s);
  const faultless = /"sessions":2,"entries":2,"faultCount":0.*exit 0/s;
  await overview(faultless, "check-index", "item", "byEmail", "--json");

  assert.match(await it.sessions("drop-index", "item", "byOwner"), /confirmation required/);
  assert.match(await it.sessions("drop-index", "item", "byTag", "--yes"), /still declares/);
  assert.match(await it.sessions("drop-index", "item", "byOwner", "--yes"), /Dropped.*exit 0/s);
  await waitFor(
    "the drop",
    () => it.sessions("indexes", "item", "--json"),
    (text) => /byEmail/.test(text) && !/byOwner/.test(text),
  );
});

/** An admin endpoint with one session type, whose routes of indexes are answered by `answer`. */
function fakeNode(answer: (url: URL, signal: AbortSignal) => unknown, problem?: string) {
  const shards = [{ shard: 0, epoch: 1, copies: [], problem }];
  const log = { name: "item", durability: "disk", isSessionType: true, hotKeys: [], shards };
  const options = { hostname: "127.0.0.1", port: 0, onListen() {} };
  const server = Deno.serve(options, async ({ url, signal }) => {
    const isOverview = url.endsWith("/cluster/sessions");
    const body = isOverview ? { logs: [log], silent: [] } : await answer(new URL(url), signal);
    return body instanceof Response ? body : Response.json(body ?? null);
  });
  const where = ["--admin", `127.0.0.1:${server.addr.port}`, "--token", "any"];
  return {
    sessions: (...words: string[]) => sessions(...words, ...where),
    [Symbol.asyncDispose]: () => server.shutdown(),
  };
}

Deno.test("the overview does without the indexes of a shard that is down", async () => {
  const overview = /^item +disk.*^SHARD.*exit 0$/ms;

  let requests = 0;
  await using down = fakeNode(() => requests++, "it has no owner");
  assert.match(await down.sessions("item"), overview);
  assert.equal(requests, 0);

  const late = Promise.withResolvers();
  await using silent = fakeNode(() => late.promise);
  const startMs = performance.now();
  const text = await silent.sessions("item").finally(late.resolve);
  assert.match(text, overview);
  assert.match(text, /Indexes are left out/);
  assert.ok(performance.now() - startMs < 25_000, "it waited for the default timeout");
});

Deno.test("a check runs all steps, counts every fault, and names the rebuild", async () => {
  const faults = Array(600).fill({ key: "k", reason: "the index lacks an entry of this session" });
  await using node = fakeNode((url) => {
    const next = url.searchParams.get("after") === "" ? "1/" : undefined;
    return { sessions: 700, entries: 100, faults, next };
  });
  const text = await node.sessions("check-index", "item", "byTag");
  assert.match(text, /Checking: 700 sessions, 100 entries, 600 faults so far/);
  assert.match(text, /Checked: 1400 sessions, 200 entries, 1200 faults/);
  assert.match(text, /first 1000 faults.*`mycnet sessions rebuild-index item byTag`.\nexit 1/s);
});

browserTest("the dashboard shows indexes, and pages through a query", async (browser) => {
  await using it = await start({});
  await Promise.all([
    ...Array.from({ length: 60 }, (_, rank) => it.set(`k${rank}`, { owner: "30", rank })),
    it.set(hostile, { owner: "<img src=x>", rank: new Date(0), email: "same", tags: tooManyTags }),
    it.set("eve", { email: "same", owner: 7n, rank: 0 }),
  ]);
  await it.deploy({ byOwner, byEmail, byTag });
  await using command = startMycnet(["dashboard", ...it.config]);
  const { page, complaints } = await visit(browser, await command.line("its address", (it) => it));
  await shows(page, "a", ".tile");
  await go(page, "sessions?type=item");
  await shows(page, "has duplicates");
  await shows(page, "Session that blocks byTag");
  await press(page, "Query byOwner");
  const card = page.locator("section", { hasText: "Query of byOwner" });
  const button = (name: string) => card.getByRole("button", { name, exact: true });
  const find = async (owner: string, atLeast = "") => {
    await card.getByLabel("owner").fill(owner);
    await card.getByLabel("rank at least").fill(atLeast);
    await press(page, "Find");
  };
  await find("30");
  await shows(page, "No session matches.");
  await find("7n");
  await button("eve").waitFor();
  await card.getByLabel("Descending").check();
  await find('"30"', "5");
  await button("k59").waitFor();
  await button("Next").click();
  await button("k5").waitFor();
  assert.deepEqual(await card.locator("td button").allTextContents(), "k9 k8 k7 k6 k5".split(" "));
  await inspect(page, "indexes");
  await button("Previous").click();
  await button("k59").waitFor();

  await find("<img src=x>", "1970-01-01");
  await button(JSON.stringify(hostile)).click();
  await shows(page, '"owner": "<img src=x>"');
  await inspect(page, "index-session");
  page.once("dialog", (dialog) => dialog.accept());
  await press(page, "Delete");
  await shows(page, "No session matches.");
  assert.deepEqual(complaints, []);
});
