// Workers and clients on Node.js, from the packed package, beside full nodes on Deno.
import assert from "node:assert/strict";
import { cp, glob } from "node:fs/promises";
import { dirname, join } from "node:path";
import { z } from "zod";
import { createNode, defineTable, type Node } from "../../../mod.ts";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { lacksNodeJs, nodeJs } from "../../harness/node_js.ts";
import { type Child, rootPath, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { checkEach, Lane } from "../../simulation/promises/lane.ts";
import { configure, nodeOnlyShell, Shell } from "./fixture.ts";
import { sampledKinds } from "./node_js/sampled_kinds.ts";
import { commandOf, emptyProject, sharedBuild, tarballName } from "./npm_fixture.ts";

const programs = "tests/deployment/package/node_js";
const selfSign = "openssl req -x509 -newkey rsa:2048 -nodes -keyout own.key -out own.pem " +
  "-subj /CN=own -addext subjectAltName=IP:127.0.0.1";
const accounts = defineTable("accounts", { version: 1, state: z.object({ balance: z.int() }) });

/** Copies the programs and the kinds of work into a project, where they import the package. */
async function copyPrograms(project: string): Promise<void> {
  const patterns = [`${programs}/*.ts`, "tests/simulation/promises/kinds/*.ts"];
  for await (const path of glob(patterns, { cwd: rootPath })) {
    const text = await Deno.readTextFile(rootPath + path);
    await Deno.mkdir(dirname(join(project, path)), { recursive: true });
    const imported = text.replace(/"(\.\.\/)+mod\.ts"/, '"@mycnet/runtime"');
    await Deno.writeTextFile(join(project, path), imported);
  }
}

async function mycnet(project: string, line: string): Promise<string> {
  const { code, stdout, stderr } = await runMycnet(line.split(" "), project);
  assert.equal(code, 0, `${line}: ${stderr.join("\n")}`);
  return stdout.join("\n");
}

/** The worker on Node.js, whose handlers' starts and returns it records in the lanes. */
class Server implements AsyncDisposable {
  readonly lanes = sampledKinds.map(({ kind, name }) => new Lane(kind, name));
  child: Child;
  #linesRead = 0;

  constructor(readonly shell: Shell, readonly project: string, readonly caller: Node) {}

  /** @param held the id of the work whose handlers wait until the worker stops. */
  async start(held = ""): Promise<void> {
    if (this.child) this.#read();
    await this.child?.[Symbol.asyncDispose]();
    this.child = this.shell.start([nodeJs, `${programs}/worker.ts`, held], this.project);
    this.#linesRead = 0;
    await this.child.event("started");
    // A topic's value reaches only the subscribers that its publisher has heard of.
    const topic = this.lanesOf("topic");
    const id = crypto.randomUUID();
    await this.until(topic, "the subscription", (lane) => {
      this.submit(topic, id);
      return lane.work(id).returns > 0;
    });
  }

  lanesOf(...kinds: string[]): Lane[] {
    return this.lanes.filter((it) => kinds.includes(it.kind.name));
  }

  submit(lanes: Lane[], id: string, options = {}): void {
    for (const lane of lanes) {
      const input = lane.inputOf(id);
      lane.submit(this.caller, input, { timeout: "1m", ...options });
      input.details.text = "changed";
    }
  }

  async until(lanes: Lane[], what: string, holds: (lane: Lane) => boolean): Promise<void> {
    await waitFor(what, () => {
      this.#read();
      return lanes.filter((it) => !holds(it)).map((it) => it.name);
    }, (missing) => missing.length === 0).catch((error) => {
      throw new Error(`${error.message}\n${this.child.stderr.join("\n")}`);
    });
  }

  async assertRanOnce(lanes: Lane[], id: string): Promise<void> {
    const hasEnded = ({ outcome, returns }) =>
      outcome === "failed" || outcome === "accepted" && returns > 0;
    await this.until(lanes, `the end of "${id}"`, (lane) => hasEnded(lane.work(id)));
    checkEach(lanes, (lane) => lane.assertRanOnce(id));
  }

  #read(): void {
    for (const line of this.child.stdout.slice(this.#linesRead)) {
      const { event, name, input } = JSON.parse(line);
      const work = this.lanes.find((it) => it.name === name)?.work(input.id);
      if (event === "start") work.starts.push(input);
      if (event === "return") work.returns++;
    }
    this.#linesRead = this.child.stdout.length;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.child?.[Symbol.asyncDispose]();
  }
}

async function checkPromises(t: Deno.TestContext, server: Server): Promise<void> {
  const { lanes } = server;
  // Guaranteed messages are in order, so one that is held or fails would hold up the later ones.
  const without = (...kinds: string[]) => lanes.filter((it) => !kinds.includes(it.kind.name));
  const hasStarted = (id: string) => (lane: Lane) => lane.work(id).starts.length > 0;
  await server.start("stop");

  await t.step("input: the handler gets the input as it was at the call", async () => {
    server.submit(lanes, "input");
    await server.assertRanOnce(lanes, "input");
    checkEach(lanes, (lane) => assert.equal(lane.work("input").starts[0].details.text, "original"));
  });

  await t.step("key: a retry with the same key runs once", async () => {
    const keyed = server.lanesOf("service call", "session call", "job", "workflow step");
    for (const _ of [1, 2]) {
      server.submit(keyed, "key", { idempotencyKey: "order-7" });
      await server.assertRanOnce(keyed, "key");
    }
  });

  await t.step("throw: a handler that throws holds up no unrelated work", async () => {
    const throwing = without("guaranteed message", "table operation");
    server.submit(throwing, "throws");
    await server.until(throwing, "the failures", hasStarted("throws"));
    server.submit(lanes, "unrelated");
    await server.assertRanOnce(lanes, "unrelated");
  });

  await t.step("stop: a graceful stop neither fails nor repeats running work", async () => {
    server.submit(lanes, "stop");
    await server.until(lanes, "the starts", hasStarted("stop"));
    // The process ends by itself, so the node has left no timer, thread or socket.
    assert.equal((await server.child.stop()).code, 0, server.child.stderr.join("\n"));
    await server.assertRanOnce(lanes, "stop");
    await server.start("crash");
  });

  await t.step("crash: it repeats or loses work only as the guarantee says", async () => {
    const crashing = without("table operation");
    server.submit(crashing, "crash");
    await server.until(crashing, "the starts", hasStarted("crash"));
    await server.child.kill();
    await server.start();
    const repeats = (lane: Lane) => lane.kind.guarantee === "at least once";
    await server.until(crashing, "the outcomes", (lane) => {
      const { outcome, returns } = lane.work("crash");
      return outcome !== "pending" && (returns > 0 || !repeats(lane));
    });
    checkEach(crashing, (lane) => lane.assertStarts("crash", repeats(lane) ? 2 : 1));
    checkEach(lanes, (lane) => lane.assertRanOnce("stop"));
  });
}

Deno.test("a worker on Node.js joins full nodes on Deno", { ignore: lacksNodeJs }, async (t) => {
  await using temp = await tempFolder();
  const shell = await nodeOnlyShell(temp.path);
  await using build = await sharedBuild();
  const { imports } = JSON.parse(await Deno.readTextFile(`${rootPath}deno.json`));
  const packages = [join(build.path, tarballName), imports.fastify.replace("npm:", "")];
  const project = await emptyProject(shell, join(temp.path, "project"), ...packages);
  await copyPrograms(project);
  const workers = ["server", "features", "spare", "on-deno"].map((it) => `${it}:rhizomorph`);
  await mycnet(project, `init --nodes a,b,${workers}`);
  await configure(project);
  const start = (id: string) => createNode({ cwd: project, node: { id }, log: () => {} });
  await using a = await start("a");
  await configure(project, { static: { seeds: a.addresses } });
  await using b = await start("b");
  await Promise.all([a, b].map((it) => it.host(accounts).whenReady()));
  const runTests = (name: string) => shell.run([nodeJs, `${programs}/${name}`], project);

  await t.step("the Node.js on the PATH, which may be older, still loads definitions", async () => {
    const program = 'import "@mycnet/runtime/service"; import "@mycnet/runtime";';
    await shell.run(["node", "--input-type=module", "--eval", program], project);
  });

  await t.step("tls passes its conformance suite", async () => {
    assert.match(await runTests("tls_suite.ts"), /pass [1-9]\d+/);
  });

  await t.step("transactions, locks, clients and refusals work", async () => {
    await new Shell().run(selfSign.split(" "), project);
    await using _onDeno = await start("on-deno");
    assert.match(await runTests("features.ts"), /pass 12\b/);
  });

  await using server = new Server(shell, project, b);
  await checkPromises(t, server);

  await t.step("the command reaches the worker's admin endpoint", async () => {
    assert.match(await mycnet(project, "peers --node server"), /\ba\b.*sclerotia/);
    const input = '{"id":"admin","details":{}}';
    await mycnet(project, `call main-service-call/call ${input} --node server`);
  });

  await t.step("Deno refuses the folder that the worker uses", async () => {
    await assert.rejects(start("server"), /"server" is already running/);
  });

  await t.step("the example joins with a token, and works its queue", async () => {
    const folder = join(project, "shop");
    await cp(`${rootPath}examples/fastify_worker`, folder, { recursive: true });
    await Deno.writeTextFile(join(folder, "package.json"), '{ "type": "module" }');
    await configure(folder);
    const { token } = JSON.parse(await mycnet(project, "invite --type rhizomorph --json --node a"));
    await shell.run([...commandOf(project), "join", token, "--id", "shop"], folder);
    await using example = shell.start(["env", "PORT=0", nodeJs, "server.ts"], folder);
    const address = await example.line("its address", (it) => /^http:.*/.exec(it)?.[0]);
    const response = await fetch(`${address}/signups/ada`, { method: "POST" });
    assert.equal(response.status, 202, await response.text());
    await example.line("the job", (it) => it === "Hello, ada, from Node.js" || undefined);
    example.signal("SIGTERM");
    assert.equal((await example.ended()).code, 0);
    assert.doesNotMatch(example.stderr.join("\n"), /Warning/, "Node.js printed a notice");
  });
});
