// The commands around a deploy that changes one type and retires another.
import assert from "node:assert/strict";
import { join } from "node:path";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";
import { checkSessions } from "../../../testing.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { waitFor } from "../../harness/wait.ts";

const methods = { set: { input: z.int(), output: z.void(), timeout: "60s" } };
const define = (name: string, stateVersion: number) =>
  defineSession(name, {
    version: 1,
    shards: 2,
    stateVersion,
    state: z.int(),
    methods,
    history: "1h",
  });
const handlers = {
  create: () => 0,
  migrate: (it) => it === 13 ? assert.fail("unlucky") : it * 100,
  set: (value, context) => void (context.state = value),
};

clusterTest(
  "a migration and a backup report what they have left out, and a change is undone",
  async () => {
    await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
    const plugins = {
      admin: { bindAddress: "127.0.0.1:0" },
      "mycnet.backups": { folder: "saved" },
    };
    await cluster.declare("a", [], { plugins });
    const config = cluster.configPath("a");
    const mycnet = async (...words: string[]) => {
      const { code, stdout, stderr } = await runMycnet([...words, "--config", config]);
      return [...stdout, ...stderr, `exit ${code}`].join("\n");
    };
    await using node = await createNode({ config, log() {} });
    for (const type of [define("cart", 1), define("user", 1)]) {
      await using _hosted = node.host(type, handlers);
      for (const value of [1, 2, 13]) await node.session(type, `k${value}`).set(value);
    }
    const user = define("user", 2);
    await node.host(user, handlers).whenReady();

    const migrate = (...words: string[]) => mycnet("sessions", "migrate", "user", ...words);
    assert.match(await migrate("--dry-run"), /k13 +unlucky.*\n1 +3\n.*2 to migrate.*exit 1/s);
    assert.match(await migrate("--json"), /"migrated":2,"failed":1,"versions":{"1":1,"2":2}/);

    const file = join(cluster.folder, "shop.backup");
    assert.match(await mycnet("backup", file), /does not have "cart".*exit 0/s);
    assert.match(await mycnet("backup", "verify", file), /does not have "cart".*exit 0/s);
    const findings = await Array.fromAsync(checkSessions(file, [[user, handlers]]));
    assert.deepEqual(findings.map((it) => it.key), ["k13"]);
    await mycnet("cron", "run", "mycnet.backups");
    await waitFor(
      "the scheduled backup",
      () => node.health().reasons.join().includes('the last backup lacks "cart"'),
    );

    await mycnet("sessions", "delete", "user", "k13", "--yes");
    assert.match(await migrate(), /All have state version 2.*exit 0/s);

    await using _consumer = node.follow(user, "search", () => assert.fail("no index"));
    await node.session(user, "k1").set(7, { metadata: { "request.id": "r7" } });
    const sessions = (verb, ...words) => mycnet("sessions", verb, "user", ...words);
    const history = await sessions("history", "k1");
    assert.match(history, /call set by a \(id r7\)\n +state: 100 -> 7\n.*migration.*none -> 1/s);
    assert.match(await sessions("undo", "r7"), /1 to undo.*add --yes/s);
    assert.match(await sessions("undo", "r7", "--yes"), /1 undone.*exit 0/s);
    assert.match(await sessions("revert", "k1", "--to", history.split(" ")[0]), /exit 0/);
    assert.match(await sessions("delete", "k13", "--erase-history", "--yes"), /exit 0/);
    const trail = (key) => Array.fromAsync(node.sessions(user).history(key), (it) => it.after);
    assert.deepEqual(await trail("k1"), [7, 100, 7, 100, 100]);
    assert.deepEqual(await trail("k13"), [undefined]);
    const failure = /search +a +listing .*at the key "k\d+": no index/;
    await waitFor("the failure", () => sessions("consumers"), (it) => failure.test(it));
    await waitFor(
      "bad health",
      () => mycnet("status"),
      (it) => /search of user is failing/.test(it),
    );
    assert.match(await sessions("set-aside", "serch"), /has no consumer "serch"/);
    assert.match(await sessions("set-aside", "search", "--add", "k2"), /exit 0/);
    await waitFor("the key", async () => /k2 +\w/.test(await sessions("set-aside", "search")));
    assert.match(await sessions("retry-consumer", "search"), /has parked nothing/);
    assert.match(await sessions("retry-consumer", "serch"), /has no consumer "serch"/);
    assert.match(await sessions("drop-consumer", "search", "--yes"), /exit 0/);
    assert.match(await sessions("drop-history", "--yes"), /"a" declares a history/);
  },
);
