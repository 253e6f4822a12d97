// Runs every example as its header tells: the commands are read from there, so
// what is documented is what is tested. Those that listen are given port 0.
import assert from "node:assert/strict";
import { parse as parseJsonc } from "jsonc-parser";
import { clusterTest } from "../harness/leaks.ts";
import {
  type Child,
  rootPath,
  startDeno,
  started,
  startMycnet,
  tempFolder,
} from "../harness/processes.ts";

/** The words after `deno` of each command in an example's header. */
function commandsOf(path: string): string[][] {
  const text = Deno.readTextFileSync(`${rootPath}examples/${path}`);
  return text.split("\n").map((it) => it.replace(/^( \*|\/\/)\s*/, ""))
    .filter((it) => it.startsWith("deno ")).map((it) => it.split(" ").slice(1));
}

/** The documented command that runs this file. */
function documented(path: string): string[] {
  const command = commandsOf(path).find((it) => it.at(-1) === `examples/${path}`);
  assert.ok(command, `the header of examples/${path} does not tell how to run it`);
  return command;
}

/** Starts an example by its documented command. */
function startExample(path: string, ...args: string[]): Child {
  return startDeno([...documented(path), ...args], { cwd: rootPath });
}

/** What it printed, once it has ended well by itself. */
async function outputOf(child: Child): Promise<readonly string[]> {
  const { code } = await child.ended();
  const output = child.stdout.filter((it) => it !== "");
  assert.equal(code, 0, [...output, ...child.stderr].join("\n"));
  return output;
}

/** A project of somebody else: a folder with examples in it, and a deno.json that maps the names. */
async function outsider(files: readonly string[], config: Record<string, unknown> = {}) {
  const folder = await tempFolder();
  const { exports, imports, permissions } = JSON.parse(
    await Deno.readTextFile(`${rootPath}deno.json`),
  );
  const own = Object.entries(exports as Record<string, string>).map(([name, path]) =>
    [`@mycnet/runtime${name.slice(1)}`, rootPath + path.slice(2)] as const
  );
  const mapped = { ...Object.fromEntries(own), zod: imports.zod };
  await Deno.writeTextFile(
    `${folder.path}/deno.json`,
    JSON.stringify({ imports: mapped, permissions, ...config }),
  );
  for (const file of files) {
    const target = `${folder.path}/examples/${file}`;
    await Deno.mkdir(target.replace(/\/[^/]*$/, ""), { recursive: true });
    await Deno.copyFile(`${rootPath}examples/${file}`, target);
  }
  return folder;
}

clusterTest("hello says hello", async () => {
  await using child = startExample("hello.ts");
  assert.deepEqual(await outputOf(child), ["Hello, Ada!"]);
});

clusterTest("a stream goes to another node, and goes on where it broke off", async () => {
  await using child = startExample("byte_stream.ts");
  assert.deepEqual(await outputOf(child), [
    "archive takes backup.tar from byte 0",
    "archive failed: unavailable",
    "archive takes backup.tar from byte 3000000",
    "sent 5000000 of 8000000 bytes, the rest was there",
    "archive has all of it: true",
  ]);
});

clusterTest("presence shows who comes, and who goes with a node", async () => {
  await using child = startExample("presence.ts");
  assert.deepEqual(await outputOf(child), ["ada joins, reading", "ada is typing", "ada has left"]);
});

clusterTest("each pair of node types has its profile, and one is overridden", async () => {
  await using child = startExample("profiles.ts");
  assert.deepEqual(await outputOf(child), [
    "sclerotia to sclerotia: high-performance",
    "  encryption standard, compression low, delivery high",
    "sclerotia to rhizomorph: adaptive",
    "  encryption standard, compression low, delivery high",
    "rhizomorph to rhizomorph: standard",
    "  encryption standard, compression none, delivery high",
    "sclerotia to hyphae: lightweight",
    "  encryption minimal, compression high, delivery best-effort",
    "rhizomorph to hyphae: lightweight",
    "  encryption minimal, compression high, delivery best-effort",
  ]);
});

clusterTest("calls move to the second network when the first is cut", async () => {
  await using child = startExample("two_networks.ts");
  const [before, cut, after, totals] = await outputOf(child);
  assert.deepEqual([before, cut, after], [
    "calls use 127.0.0.2",
    "127.0.0.2 is cut",
    "calls use 127.0.0.3",
  ]);
  assert.equal(totals, "2 orders placed, 2 handled");
});

clusterTest("a seed file joins nodes, and only latent spores work without a quorum", async () => {
  await using child = startExample("spore_tiers.ts");
  assert.deepEqual(await outputOf(child), [
    "seed:    elm has found oak through the seed file",
    "primary: elm reads the price 3, which oak has committed",
    'latent:  elm has received the banner "sale" by gossip',
    "oak stops, so there is no quorum",
    "primary: a write on elm fails with no_quorum",
    'latent:  elm still writes, and reads "closed"',
    "oak starts again, on a new port",
    'latent:  oak has received the banner "closed" by gossip',
  ]);
});

clusterTest("a region's counter goes on after a kill, and after a stop of all", async () => {
  await using child = startExample("memory_region.ts");
  // Which nodes hold the region depends on every message of the simulation.
  const output = (await outputOf(child)).join("\n");
  const lines = [
    "^seat 1 from (\\w+)",
    "seat 2 from \\1",
    "\\1 is killed",
    "seat 3 from (?!\\1)(\\w+)",
    "seat 4 from \\2",
    "all nodes stop, and start again",
    "seat 5 from \\w+$",
  ];
  assert.match(output, new RegExp(lines.join("\n")));
});

clusterTest("pages of a query for two authors come with their names", async () => {
  await using child = startExample("table_queries.ts");
  assert.deepEqual(await outputOf(child), [
    "1 of 4: Truffles, by Eve",
    "2 of 4: Lichen, by Ada",
    "3 of 4: Oaks, by Eve",
    "4 of 4: Moss, by Ada",
  ]);
});

clusterTest("a consumer sees a bulk update and its undo", async () => {
  await using child = startExample("change_feed.ts");
  assert.deepEqual(await outputOf(child), [
    "the consumer starts",
    "  the cache has cake at 450, tea at 300",
    "a script sets 2 prices to 0",
    "  the cache has cake at 0, tea at 0",
    "undo restores 1, and leaves tea, which has changed since",
    "  the cache has cake at 450, tea at 320",
  ]);
});

const allOrdersStored = /^([1-9]\d+) orders placed, \1 stored$/;

clusterTest("a table gets more shards while it takes writes", async () => {
  await using child = startExample("resharding.ts");
  const [before, resharded, totals] = await outputOf(child);
  assert.equal(before, "20 orders placed, resharding starts");
  assert.match(resharded, /^2 shards are now 6, after a pause of \d+ ms$/);
  assert.match(totals, allOrdersStored);
});

clusterTest("a rolling restart fails no write", async () => {
  await using child = startExample("rolling_restart.ts");
  const output = await outputOf(child);
  const restarts = ["ash", "elm", "oak"].map((id) => `${id} has restarted`);
  assert.deepEqual(output.slice(0, -1).sort(), restarts);
  assert.match(output.at(-1)!, allOrdersStored);
});

clusterTest("a node behind NAT is called through a relay, also at a new address", async () => {
  await using child = startExample("nat_relay.ts");
  const reading = "office reads 21 from sensor, via hub";
  assert.deepEqual(await outputOf(child), [reading, "sensor gets a new public address", reading]);
});

Deno.test("the list of examples links to each of them", () => {
  const list = Deno.readTextFileSync(`${rootPath}examples/README.md`);
  const linked = Array.from(list.matchAll(/\]\(([^/)]+)/g), ([, name]) => name);
  const notExamples = ["README.md", "temporary_keys.ts"];
  const missing = Array.from(Deno.readDirSync(`${rootPath}examples`), ({ name }) => name)
    .filter((name) => !name.startsWith(".") && !notExamples.includes(name))
    .filter((name) => !linked.includes(name));
  assert.deepEqual(missing, []);
});

clusterTest("the distributed query gives the same answers after a node has stopped", async () => {
  await using child = startExample("distributed_query/main.ts");
  const report = ["cleo spent 600", "tea earned 1800", "cake earned 2100"];
  assert.deepEqual(await outputOf(child), [...report, "stopping node-3", ...report]);
});

clusterTest(
  "jobs compute on threads, as the guide shows, and can fail and be cancelled",
  async () => {
    await using child = startExample("heavy_jobs/main.ts");
    assert.deepEqual(await outputOf(child), [
      "primes below 100000: 9592",
      "a negative limit: job_failed",
      "the endless job: cancelled",
    ]);
    const example = await Deno.readTextFile(`${rootPath}examples/heavy_jobs/main.ts`);
    const [handler] = /^node\.work[^]*?^\}.*$/m.exec(example);
    assert.ok((await Deno.readTextFile(`${rootPath}docs/guides/queues.md`)).includes(handler));
  },
);

clusterTest("hello runs in a folder that only maps the name of the runtime", async () => {
  await using folder = await outsider(["hello.ts"]);
  await using child = startDeno(documented("hello.ts"), { cwd: folder.path });
  assert.deepEqual(await outputOf(child), ["Hello, Ada!"]);
});

clusterTest(
  "a module serves on a node of the command line, and the command line calls it",
  async () => {
    await using folder = await outsider(["app.ts"]);
    const [init, node, call] = commandsOf("app.ts").map((words) =>
      words.map((word) => word === "mod.ts" ? `${rootPath}mod.ts` : word).join(" ")
        .replace(/ +#.*$/, "").replaceAll("'", "").split(" ")
    );
    const run = (words: string[]) => startDeno(words, { cwd: folder.path });
    await using keys = run(init);
    await outputOf(keys);
    await using serving = run([
      ...node,
      "--json",
      "--bind",
      "127.0.0.1:0",
      "--admin",
      "127.0.0.1:0",
    ]);
    await serving.event("started");
    await using calling = run(call);
    assert.deepEqual(await outputOf(calling), ['"Hello, Ada"']);
    serving.signal("SIGTERM");
    await outputOf(serving);
  },
);

clusterTest("two processes with keys of mycnet init call each other over mutual TLS", async () => {
  await using folder = await outsider(
    ["server.ts", "client.ts", "service.ts", "mycnet.jsonc"].map((it) => `two_nodes/${it}`),
  );
  const commands = commandsOf("two_nodes/server.ts").map((words) =>
    words.map((word) => word === "mod.ts" ? `${rootPath}mod.ts` : word)
  );
  assert.equal(commands.length, 3);
  const run = (command: number, ...args: string[]) =>
    startDeno([...commands[command], ...args], { cwd: folder.path });

  await using init = run(0);
  await outputOf(init);
  await using server = run(1, "127.0.0.1:0");
  const address = await server.line(
    "where it listens",
    (line) => /^listening at (tls:\/\/127\.0\.0\.1:\d+)$/.exec(line)?.[1],
  );
  await using client = run(2, address);
  const [linked, ...rest] = await outputOf(client);
  assert.match(linked, /^linked to server, a sclerotia of mycnet-/);
  assert.deepEqual(rest, ["encryption: standard", "1 + 2 + 3 = 6"]);

  server.signal("SIGTERM");
  assert.deepEqual((await outputOf(server)).slice(1), [
    "client asks for the sum of 1, 2, 3",
    "stopped",
  ]);
});

clusterTest("a typed service streams, minds its tenants and has errors of its own", async () => {
  await using child = startExample("typed_service/main.ts");
  assert.deepEqual(await outputOf(child), [
    "failed with permission_denied: ledger/read on server: say which tenant in the metadata",
    "appended entry 1, a note",
    "1. note: paid the rent",
    "2. task: call the bank",
    "entry 2: call the bank",
    "no entry 7; the last is 2",
    "globex has 0 entries",
  ]);
});

clusterTest(
  "plugins of one's own are loaded from their paths, and nodes do what is new in them",
  async () => {
    await using child = startExample("own_plugin/main.ts");
    assert.deepEqual(await outputOf(child), [
      "with the favourite:    b b b b",
      "tickets:               1 2 3",
      "without the favourite: a a a a",
    ]);
  },
);

clusterTest("a node without defaults serves and calls beside a default one", async () => {
  await using child = startExample("minimal_node/main.ts");
  const [served, called, usual, minimal, missing] = await outputOf(child);
  assert.deepEqual([served, called], ["minimal greets usual", "usual greets minimal"]);
  const countIn = (line: string) => Number(/\d+/.exec(line)![0]);
  assert.ok(countIn(minimal) < countIn(usual) / 2, `${minimal}; ${usual}`);
  assert.match(missing, /Add "mycnet.locks": {} to mycnet.plugins/);
});

clusterTest("an authenticator of one's own decides who joins", async () => {
  await using child = startExample("own_authentication/main.ts");
  const [friend, stranger] = await outputOf(child);
  assert.equal(friend, "friend is in");
  assert.match(stranger, /^stranger is not: .*passes: the pass is not one for (door|stranger)/);
});

clusterTest("a plugin declared in another project's deno.json runs there", async () => {
  // The key that mycnet.jsonc shows, but in deno.json, found from a folder below it.
  const text = await Deno.readTextFile(`${rootPath}examples/own_plugin/mycnet.jsonc`);
  const { mycnet } = JSON.parse(
    text.replaceAll(/^\s*\/\/.*$/gm, "").replaceAll(/\.\/\w+\.ts/g, "./examples/own_plugin/$&"),
  );
  await using folder = await outsider(["own_plugin/favourite.ts", "own_plugin/tickets.ts"], {
    mycnet,
  });
  await using node = startMycnet(
    ["node", "--json", "--exit-with-stdin"],
    { cwd: `${folder.path}/examples/own_plugin` },
  );
  const plugins = await node.json(
    "that it has started",
    ({ event, plugins }) =>
      event === "started" ? plugins as { id: string; plugin: string }[] : undefined,
  );
  assert.equal(plugins.find(({ id }) => id === "favourite")?.plugin, "favourite");
  assert.equal((await node.stop()).code, 0, node.stderr.join("\n"));
});

const cacheFiles = ["api.ts", "app.ts", "config.ts", "entries.ts", "plugin.ts", "refresher.ts"]
  .map((it) => `cache/${it}`);

clusterTest("the cache runs from another project's deno.json, with its routes", async () => {
  const text = await Deno.readTextFile(`${rootPath}examples/cache/mycnet.jsonc`);
  await using folder = await outsider(cacheFiles, parseJsonc(text));
  const [init, node, call] = commandsOf("cache/app.ts")
    .map((words) => words.join(" ").replace(/ +#.*$/, "").split(" ").slice(3));
  const options = { cwd: folder.path };
  const price = async () => {
    await using calling = startMycnet(call, options);
    return await outputOf(calling);
  };
  await using keys = startMycnet(init, options);
  await outputOf(keys);
  const anyPorts = ["--json", "--bind", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
  await using serving = startMycnet([...node, ...anyPorts], options);
  const { admin } = await started(serving);
  const token = await Deno.readTextFile(`${folder.path}/.mycnet/nodes/solo/admin.token`);
  const headers = { authorization: `Bearer ${token.trim()}` };

  assert.deepEqual([await price(), await price()], [["10"], ["10"]]);
  const removal = await fetch(`${admin}/caches/rates/EUR/USD`, { method: "DELETE", headers });
  assert.equal(removal.status, 204);
  await price();
  const { rates } = await (await fetch(`${admin}/caches`, { headers })).json();
  assert.equal(rates.miss, 2);
  serving.signal("SIGTERM");
  await outputOf(serving);
});

Deno.test("the guide to a whole feature quotes the cache as it is", () => {
  const read = (path: string) => Deno.readTextFileSync(rootPath + path).replaceAll(/^ +/gm, "");
  const source = [...cacheFiles, "cache/mycnet.jsonc"].map((it) => read(`examples/${it}`)).join("");
  const excerpts = read("docs/guides/whole-feature.md").matchAll(
    /```(?:ts ignore|jsonc).*\n([^]*?)```/g,
  );
  const quoted = Array.from(excerpts, ([, code]) => code);
  assert.ok(quoted.length > 0);
  assert.deepEqual(quoted.filter((code) => !source.includes(code)), []);
});

clusterTest("an existing Hono application calls the cluster and stops in order", async () => {
  await using child = startExample("hono_app/main.ts", "0");
  const address = await child.line("its address", (line) => /^serving (\S+)$/.exec(line)?.[1]);
  const get = async (path: string) => {
    const response = await fetch(address + path);
    return [response.status, await response.json()] as const;
  };
  assert.deepEqual(await get("/prices/apple"), [200, { item: "apple", price: 3 }]);
  const [missing, problem] = await get("/prices/kiwi");
  assert.equal(missing, 404);
  assert.match(problem.error, /no price for kiwi/);
  const [ready, health] = await get("/healthz");
  assert.equal(ready, 200);
  assert.equal(health.status, "healthy");

  child.signal("SIGTERM");
  assert.equal((await outputOf(child)).at(-1), "stopping");
});

clusterTest("the tests that users copy pass without any permission", async () => {
  for (const file of ["cluster_test.ts", "simulation_test.ts"]) {
    const [verb, ...rest] = documented(`testing/${file}`);
    // Their types are checked with those of everything else.
    await using child = startDeno([verb, "--no-check", ...rest], { cwd: rootPath });
    assert.match((await outputOf(child)).join("\n"), /ok \| \d+ passed \| 0 failed/);
  }
});
