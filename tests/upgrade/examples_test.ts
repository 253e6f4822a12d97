// Takes the examples of each release from git history, type-checks them against the current code
// and runs them with the commands and permissions that their headers document.
import assert from "node:assert/strict";
import { clusterTest } from "../harness/leaks.ts";
import {
  type Child,
  rootPath,
  startDeno,
  type TempFolder,
  tempFolder,
} from "../harness/processes.ts";
import { compileMs } from "../harness/wait.ts";
import {
  hasIndexes,
  hasTables,
  hasWork,
  objectIdOf,
  previousRelease,
  type Release,
  releases,
  unpackInto,
} from "./releases.ts";

/** Runs an example, given as a path below examples/, and asserts what it does. */
type Scenario = (project: Project, path: string) => Promise<void>;

/** A user's project that holds the examples of a release and depends on the current code. */
class Project {
  constructor(readonly path: string) {}

  /** The arguments of each `deno` command in the header of an example. */
  commands(example: string): string[][] {
    const text = Deno.readTextFileSync(`${this.path}/examples/${example}`);
    return [...text.matchAll(/^(?: \*|\/\/) +deno (.*?)(?: +#.*)?$/gm)].map(([, command]) =>
      command.replaceAll("'", "").split(" ").map((it) => it === "mod.ts" ? rootPath + it : it)
    );
  }

  start(args: readonly string[]): Child {
    return startDeno(args, { cwd: this.path });
  }

  async run(args: readonly string[]): Promise<readonly string[]> {
    await using child = this.start(args);
    return await outputOf(child);
  }
}

/** Waits for a successful exit and returns the lines of standard output. */
async function outputOf(child: Child): Promise<readonly string[]> {
  const { code } = await child.ended();
  const output = child.stdout.filter((it) => it !== "");
  assert.equal(code, 0, [...output, ...child.stderr].join("\n"));
  return output;
}

/** Unpacks the examples, and points the release's deno.json at the current packages. */
async function unpackProject(release: Release): Promise<TempFolder> {
  const folder = await tempFolder();
  await unpackInto(folder.path, release, "examples", "deno.json");
  const read = (path: string) => JSON.parse(Deno.readTextFileSync(`${path}deno.json`));
  const { permissions, unstable } = read(`${folder.path}/`);
  const imports: Record<string, string> = read(rootPath).imports;
  for (const member of [rootPath, `${rootPath}client/`, `${rootPath}protocols/`]) {
    const { name, exports } = read(member);
    for (const [entry, file] of Object.entries<string>(exports)) {
      imports[name + entry.slice(1)] = member + file.slice(2);
    }
  }
  const config = { imports, permissions, unstable, lock: false };
  await Deno.writeTextFile(`${folder.path}/deno.json`, JSON.stringify(config));
  // This helper runs the command line from the root of its repository.
  const keys = `${folder.path}/examples/temporary_keys.ts`;
  if (hasTables(release)) {
    const source = await Deno.readTextFile(keys);
    await Deno.writeTextFile(
      keys,
      source.replace("${import.meta.dirname}/../mod.ts", `${rootPath}mod.ts`),
    );
  }
  return folder;
}

function prints(...lines: string[]): Scenario {
  return async (project, path) => {
    assert.deepEqual(await project.run(project.commands(path)[0]), lines);
  };
}

const passes: Scenario = async (project, path) => {
  const [verb, ...args] = project.commands(path)[0];
  const output = await project.run([verb, "--no-check", ...args]);
  assert.match(output.join("\n"), /ok \| [1-9]\d* passed (\(\d+ steps\) )?\| 0 failed/);
};

const twoNodes: Scenario = async (project, path) => {
  const [init, serve, call] = project.commands(path);
  await project.run(init);
  await using server = project.start([...serve, "127.0.0.1:0"]);
  const address = await server.line("its address", (it) => /^listening at (\S+)$/.exec(it)?.[1]);
  assert.equal((await project.run([...call, address])).at(-1), "1 + 2 + 3 = 6");
  server.signal("SIGTERM");
  assert.equal((await outputOf(server)).at(-1), "stopped");
};

const honoApp: Scenario = async (project, path) => {
  await using child = project.start([...project.commands(path)[0], "0"]);
  const address = await child.line("its address", (it) => /^serving (\S+)$/.exec(it)?.[1]);
  const response = await fetch(`${address}/prices/apple`);
  assert.deepEqual(await response.json(), { item: "apple", price: 3 });
  child.signal("SIGTERM");
  await outputOf(child);
};

const commandLineApp: Scenario = async (project, path) => {
  const [init, serve, call] = project.commands(path);
  await project.run(init);
  const anyPort = ["--bind", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
  await using node = project.start([...serve, "--json", ...anyPort]);
  await node.event("started");
  assert.deepEqual(await project.run(call), ['"Hello, Ada"']);
  node.signal("SIGTERM");
  await outputOf(node);
};

const ownAuthentication: Scenario = async (project, path) => {
  const [friend, stranger] = await project.run(project.commands(path)[0]);
  assert.equal(friend, "friend is in");
  assert.match(stranger, /^stranger is not: /);
};

/** Calls the service with the page's own module, outside a browser. */
const webPage: Scenario = async (project, path) => {
  await using child = project.start(project.commands(path)[0]);
  const gateway = await child.line("its address", (it) => /it calls (\S+)$/.exec(it)?.[1]);
  const script = `import { connect } from "./examples/web_page/page.ts";
    console.log(await connect(${JSON.stringify(gateway)}).greet("Ada"));`;
  assert.deepEqual(await project.run(["eval", script]), ["Hello, Ada"]);
};

/** The example prints its address once its three nodes host rooms. */
const chat: Scenario = async (project, path) => {
  // It runs the command line from the root of its repository.
  const file = `${project.path}/examples/${path}`;
  const source = await Deno.readTextFile(file);
  await Deno.writeTextFile(file, source.replace("${here}/../../mod.ts", `${rootPath}mod.ts`));
  await using child = project.start(project.commands(path)[0]);
  const address = await child.line("its address", (it) => /^open (\S+)/.exec(it)?.[1]);
  assert.match(await (await fetch(address)).text(), /<form/);
  child.signal("SIGTERM");
  await child.ended();
};

const firstRelease: Record<string, Scenario> = {
  "hello.ts": prints("Hello, Ada!"),
  "byte_stream.ts": prints(
    "archive takes backup.tar from byte 0",
    "archive failed: unavailable",
    "archive takes backup.tar from byte 3000000",
    "sent 5000000 of 8000000 bytes, the rest was there",
    "archive has all of it: true",
  ),
  "hono_app/main.ts": honoApp,
  "own_plugin/main.ts": prints("with the favourite:    b b b b", "without the favourite: a a a a"),
  "testing/cluster_test.ts": passes,
  "testing/simulation_test.ts": passes,
  "two_nodes/server.ts": twoNodes,
  "typed_service/main.ts": prints(
    "failed with permission_denied: ledger/read on server: say which tenant in the metadata",
    "appended entry 1, a note",
    "1. note: paid the rent",
    "2. task: call the bank",
    "entry 2: call the bank",
    "no entry 7; the last is 2",
    "globex has 0 entries",
  ),
};

const secondRelease: Record<string, Scenario> = {
  ...firstRelease,
  "app.ts": commandLineApp,
  "own_authentication/main.ts": ownAuthentication,
  "own_plugin/main.ts": prints(
    "with the favourite:    b b b b",
    "tickets:               1 2 3",
    "without the favourite: a a a a",
  ),
  "web_page/main.ts": webPage,
};

const report = ["cleo spent 600", "tea earned 1800", "cake earned 2100"];

const thirdRelease: Record<string, Scenario> = {
  ...secondRelease,
  "chat/main.ts": chat,
  "distributed_query/main.ts": prints(...report, "stopping node-3", ...report),
};

const fifthRelease: Record<string, Scenario> = {
  ...thirdRelease,
  "heavy_jobs/main.ts": prints(
    "primes below 100000: 9592",
    "a negative limit: job_failed",
    "the endless job: cancelled",
  ),
};

const sixthRelease: Record<string, Scenario> = {
  ...fifthRelease,
  "presence.ts": prints("ada joins, reading", "ada is typing", "ada has left"),
};

/** Asserts the last line that an example prints. */
function endsWith(line: RegExp): Scenario {
  return async (project, path) => {
    assert.match((await project.run(project.commands(path)[0])).at(-1)!, line);
  };
}

const allOrdersStored = endsWith(/^([1-9]\d+) orders placed, \1 stored$/);

const seventhRelease: Record<string, Scenario> = {
  ...sixthRelease,
  "change_feed.ts": endsWith(/cake at 450, tea at 320$/),
  "conduit/app_test.ts": passes,
  "memory_region.ts": endsWith(/^seat 5 from /),
  "minimal_node/main.ts": endsWith(/Add "mycnet.locks": {} to mycnet.plugins/),
  "nat_relay.ts": endsWith(/^office reads 21 from sensor, via hub$/),
  "profiles.ts": endsWith(/encryption minimal, compression high, delivery best-effort$/),
  "resharding.ts": allOrdersStored,
  "rolling_restart.ts": allOrdersStored,
  "spore_tiers.ts": endsWith(/oak has received the banner "closed" by gossip$/),
  "table_queries.ts": endsWith(/^4 of 4: Moss, by Ada$/),
  "two_networks.ts": endsWith(/^2 orders placed, 2 handled$/),
};

/** A scenario for every example that documents a command. */
const scenarios: Record<Release, Record<string, Scenario>> = {
  1: firstRelease,
  2: secondRelease,
  3: thirdRelease,
  4: thirdRelease,
  5: fifthRelease,
  6: sixthRelease,
  7: seventhRelease,
  8: seventhRelease,
};

/** The TypeScript files below a folder, relative to it. */
function sourcesIn(folder: string): string[] {
  return Array.from(Deno.readDirSync(folder)).flatMap(({ name, isDirectory }) =>
    isDirectory ? sourcesIn(`${folder}/${name}`).map((it) => `${name}/${it}`) : [name]
  ).filter((it) => it.endsWith(".ts"));
}

/** True if an example's file or folder is the same in the release before, which has its test. */
function isUnchanged(release: Release, example: string): boolean {
  const path = `examples/${example.split("/")[0]}`;
  return release > 1 && objectIdOf(release, path) === objectIdOf(release - 1, path);
}

clusterTest("the examples of all releases type-check, and each has a scenario", async () => {
  // In one project, so that the runtime is checked once.
  await using folder = await unpackProject(previousRelease);
  const files: string[] = [];
  for (const release of releases) {
    const project = new Project(`${folder.path}/${release}`);
    await unpackInto(project.path, release, "examples");
    const sources = sourcesIn(`${project.path}/examples`);
    files.push(...sources.map((it) => `${release}/examples/${it}`));
    const runnable = sources.filter((it) => project.commands(it).length > 0);
    assert.deepEqual(Object.keys(scenarios[release] ?? {}).sort(), runnable.sort());
  }
  await using check = startDeno(["check", ...files], { cwd: folder.path, patienceMs: compileMs });
  await outputOf(check);
});

for (const release of releases) {
  for (const [path, scenario] of Object.entries(scenarios[release] ?? {})) {
    if (isUnchanged(release, path)) continue;
    clusterTest(
      `examples/${path} of release ${release} runs against the current code`,
      async () => {
        await using folder = await unpackProject(release);
        await scenario(new Project(folder.path), path);
      },
    );
  }
}

// The shop takes several commands to start, so no header documents one.
for (const release of releases.filter(hasWork)) {
  if (isUnchanged(release, "tickets")) continue;
  clusterTest(
    `examples/tickets of release ${release} sells a seat on the current code`,
    async () => {
      await using folder = await unpackProject(release);
      const readTickets = hasIndexes(release)
        ? `const orders = node.client(shop).orders({ customer })[Symbol.asyncIterator]();
          const [{ show, seats }] = (await orders.next()).value;
          await orders.return();
          const tickets = seats.map((seat) => ({ show, seat }));`
        : "const tickets = await node.client(shop).tickets(customer);";
      for (const version of ["v1", "v2"]) {
        const script = `import { createNode } from "@mycnet/runtime";
        import start, { shop } from "./examples/tickets/${version}.ts";
        await using node = await createNode({ config: false });
        await start(node);
        const customer = crypto.randomUUID();
        const order = { show: "hamlet", customer, seats: ["A1"], order: crypto.randomUUID() };
        await node.client(shop).checkout(order, { timeout: "80s" });
        ${readTickets}
        console.log(JSON.stringify(tickets));`;
        assert.deepEqual(await new Project(folder.path).run(["eval", script]), [
          '[{"show":"hamlet","seat":"A1"}]',
        ]);
      }
    },
  );
}
