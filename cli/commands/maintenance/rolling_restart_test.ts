import assert from "node:assert/strict";
import type { NodeReport } from "../../../core/contracts/node.ts";
import { problem, problemResponse } from "../../../plugins/shared/http/problem.ts";
import { currentRelease } from "../../../plugins/shared/node/release.ts";
import { cli, FakeIo, inFolder } from "../../fakes.ts";

/** Nodes as the endpoint of `a` tells of them. Whoever is told to restart is back at the next look. */
class FakeNodes implements AsyncDisposable {
  readonly nodes = new Map<string, NodeReport>();
  /** What was asked of them. */
  readonly asked: string[] = [];
  /** What the nodes are still doing, at each request to quiesce. */
  runningWork: string[] = [];
  silent: readonly string[] = [];
  withoutUpkeep: { id: string; type: string }[] = [];
  /** Changes what comes back. */
  back: (report: NodeReport) => NodeReport = (it) => it;
  /** Is another start of itself at each look, once it was restarted. */
  dies = "";
  /** Runs once the node that is asked is told to restart, which then does not answer once. */
  gone: (() => Promise<void>) | undefined;
  /** Answers to other requests, by the end of their paths. */
  readonly routes = new Map<string, () => Response>();
  #away = false;
  readonly #server = Deno.serve(
    { port: 0, hostname: "127.0.0.1", onListen() {} },
    (request) => this.#answer(request),
  );

  constructor(...ids: readonly string[]) {
    for (const id of ids) {
      this.nodes.set(id, {
        id,
        type: id === "client" ? "hyphae" : "sclerotia",
        generation: 1,
        state: "ready",
        supervised: true,
        status: "healthy",
        reasons: [],
        services: ["greeter"],
      });
    }
  }

  get address(): string {
    return `http://127.0.0.1:${this.#server.addr.port}`;
  }

  run(...args: readonly string[]) {
    const usual = ["--token", "t", "--delay", "1ms", "--timeout", "10ms"];
    return cli(["rolling-restart", "--admin", this.address, ...usual, ...args]);
  }

  async #answer(request: Request): Promise<Response> {
    const { pathname } = new URL(request.url);
    if (request.headers.get("authorization") !== "Bearer t") {
      return Response.json({}, { status: 401, headers: { "www-authenticate": "Bearer" } });
    }
    if (this.#away) {
      this.#away = false;
      return Response.redirect(this.address); // The client fails at it as where nobody listens.
    }
    for (const [end, answer] of this.routes) if (pathname.endsWith(end)) return answer();
    if (pathname === "/api/v1/services") {
      const nodes = [...this.nodes.values()];
      const names = [...new Set(nodes.flatMap(({ services }) => services))];
      const offering = (name: string) => nodes.filter(({ services }) => services.includes(name));
      const services = names.map((name) => ({ service: { name }, nodes: offering(name) }));
      return Response.json({ services });
    }
    const [, what] = pathname.split("/upkeep/");
    if (request.method === "GET") {
      const dying = this.nodes.get(this.dies);
      if (dying !== undefined && dying.generation > 1) {
        this.nodes.set(this.dies, { ...dying, generation: dying.generation + 1 });
      }
      const nodes = [...this.nodes.values()];
      const { silent, withoutUpkeep } = this;
      const all = { self: "a", nodes, silent, withoutUpkeep };
      return Response.json(what ? this.nodes.get(what) : all);
    }
    const { id, ms } = await request.json();
    if (what === "quiesce") {
      return Response.json({ ...this.nodes.get(id), runningWork: this.runningWork.shift() });
    }
    this.asked.push(what === "hold" ? `hold ${ms}` : `${what} ${id}`);
    if (id === "a" && this.gone !== undefined) {
      this.#away = true;
      await this.gone();
    }
    const node = this.nodes.get(id);
    if (node) this.nodes.set(id, this.back({ ...node, generation: node.generation + 1 }));
    return Response.json({}, { status: 202 });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#server.shutdown();
  }
}

Deno.test("nodes restart in turn, the one that is asked last, and clients not at all", async () => {
  await using nodes = new FakeNodes("a", "b", "c", "client");
  const { code, out } = await nodes.run();
  assert.equal(code, 0);
  assert.deepEqual(nodes.asked, ["hold 30000", "restart b", "restart c", "restart a", "hold 0"]);
  assert.match(out, /Restarted: b, c, a$/m);
});

Deno.test("it shows the work that it waits for, and says when --wait is over", async () => {
  await using nodes = new FakeNodes("a", "b");
  nodes.runningWork = ['2 jobs of "builds"'];
  assert.match((await nodes.run("--only", "b")).out, /b still has to finish 2 jobs of "builds"/);
  nodes.runningWork = Array(10).fill('1 job of "builds"');
  const { err } = await nodes.run("--only", "b", "--wait", "1ms");
  assert.match(err, /The wait is over: "b" restarts despite 1 job/);
});

Deno.test("a refusal to raise the format for an upgraded worker is shown once", async () => {
  await using nodes = new FakeNodes("a", "w");
  nodes.nodes.set("w", { ...nodes.nodes.get("w")!, type: "rhizomorph" });
  const refusal = problem("conflict", '"c" is a Raft member and cannot be reached');
  nodes.routes.set("/w/stats", () => Response.json({ release: currentRelease }));
  nodes.routes.set("/upgrade", () => Response.json({ release: currentRelease - 1, format: 3 }));
  nodes.routes.set("/finalize", () => problemResponse(refusal));
  const { err } = await nodes.run("--only", "w");
  assert.equal(err.match(/"c" is a Raft member .* Restart a full node first/g)?.length, 1, err);
});

Deno.test("the token is known while the node that is asked restarts, and its note is gone", () =>
  inFolder(async (folder) => {
    await using nodes = new FakeNodes("a");
    const own = `${folder}/nodes/a`;
    await Deno.mkdir(own, { recursive: true });
    await Deno.writeTextFile(`${own}/admin.token`, "t");
    const note = JSON.stringify({ address: nodes.address, pid: 1, startedAt: 1 });
    await Deno.writeTextFile(`${own}/admin.json`, note);
    nodes.gone = () => Deno.remove(`${own}/admin.json`);
    const args = ["--admin", nodes.address, "--state-dir", folder, "--delay", "1ms"];
    const { code, err } = await cli(["rolling-restart", ...args]);
    assert.equal(code, 0, err);
  }));

Deno.test("in a node's container, it says beforehand that it will end with that node", () =>
  inFolder(async (folder) => {
    await using nodes = new FakeNodes("a", "b");
    const own = `${folder}/nodes/a`;
    await Deno.mkdir(own, { recursive: true });
    await Deno.writeTextFile(`${own}/admin.token`, "t");
    const note = JSON.stringify({ address: nodes.address, pid: 1, startedAt: 1 });
    await Deno.writeTextFile(`${own}/admin.json`, note);
    const notes = async (variables: Record<string, string>, ...args: string[]) => {
      const io = new FakeIo();
      Object.assign(io.variables, variables);
      const usual = ["--state-dir", folder, "--delay", "1ms"];
      const { code, err } = await cli(["rolling-restart", ...usual, ...args], io);
      assert.equal(code, 0, err);
      return err;
    };
    const pod = { KUBERNETES_SERVICE_HOST: "10.96.0.1" };
    assert.match(await notes(pod), /container of "a", and will end .* restarts last\.\n$/);
    assert.equal(await notes(pod, "--only", "b"), "");
    assert.equal(await notes(pod, "--admin", nodes.address), "");
    assert.equal(await notes({}), "");

    nodes.nodes.set("a", { ...nodes.nodes.get("a")!, blocksDeploy: true });
    nodes.back = (it) => ({ ...it, blocksDeploy: undefined });
    assert.match(await notes(pod), /Continue then with: mycnet rolling-restart --only b\n$/);
  }));

Deno.test("a node that does not come back as it was ends it, and how to go on is said", async () => {
  const lacks: readonly [Partial<NodeReport>, RegExp][] = [
    [{ services: [] }, /timed out waiting for "b" to serve greeter/],
    [{ state: "starting" }, /timed out waiting for "\w" to be ready/],
    [
      { status: "degraded", reasons: ["disk full"] },
      /timed out waiting for "\w" to be healthy: disk full/,
    ],
  ];
  for (const [lack, message] of lacks) {
    await using nodes = new FakeNodes("a", "b", "c");
    nodes.back = (it) => ({ ...it, ...lack });
    const { code, err } = await nodes.run();
    assert.equal(code, 1);
    assert.match(err, message);
    assert.match(err, /mycnet rolling-restart --only b,c,a/);
    assert.deepEqual(nodes.asked, ["hold 30000", "restart b", "hold 0"]);
  }
});

Deno.test("a node is not restarted while something would be lost with it", async () => {
  await using nodes = new FakeNodes("a", "b", "c");
  const c = nodes.nodes.get("c")!;
  nodes.back = (it) => (nodes.nodes.set("c", { ...c, owes: 'to back up "orders"' }), it);
  const { err } = await nodes.run();
  assert.match(err, /timed out waiting for "\w" to back up "orders"/);
  assert.deepEqual(nodes.asked, ["hold 30000", "restart b", "hold 0"]);
});

Deno.test("what a leader offers may be another's when it is back", async () => {
  await using nodes = new FakeNodes("a", "b");
  const lead = ["greeter", "lead"];
  nodes.nodes.set("b", { ...nodes.nodes.get("b")!, services: lead });
  nodes.back = (it) => {
    if (it.id === "b") nodes.nodes.set("a", { ...nodes.nodes.get("a")!, services: lead });
    return { ...it, services: it.id === "b" ? ["greeter"] : lead };
  };
  const { code, err } = await nodes.run();
  assert.equal(code, 0, err);
});

Deno.test("a node that was drained by hand is restarted like the others", async () => {
  await using nodes = new FakeNodes("a", "b");
  nodes.nodes.set("b", { ...nodes.nodes.get("b")!, state: "drained", services: [] });
  nodes.back = (it) => ({ ...it, state: "ready" });
  const { code, err } = await nodes.run();
  assert.equal(code, 0, err);
  assert.deepEqual(nodes.asked, ["hold 30000", "restart b", "restart a", "hold 0"]);
});

Deno.test("a node that comes back and dies again gets no other restarted", async () => {
  await using nodes = new FakeNodes("a", "b");
  nodes.dies = "b";
  const { code, err } = await nodes.run();
  assert.equal(code, 1);
  assert.match(err, /timed out waiting for "b" to stay/);
  assert.ok(!nodes.asked.includes("restart a"));
});

Deno.test("where a restart would take a node away, none begins", async () => {
  await using nodes = new FakeNodes("a", "b", "c");
  nodes.nodes.set("c", { ...nodes.nodes.get("c")!, supervised: false });
  assert.match((await nodes.run()).err, /no supervisor to restart c.*--supervise/s);
  nodes.silent = ["d"];
  assert.match((await nodes.run()).err, /no response from d.*--only b,c,a/s);
  assert.match(
    (await nodes.run("--only", "bb")).err,
    /node "bb" is unknown or not responding, did you mean "b"/,
  );
  assert.deepEqual(nodes.asked, []);
  assert.equal((await nodes.run("--only", "b")).code, 0);
});

Deno.test("a retired service is not awaited, and any other that is gone stops it", async () => {
  const deploy = async (served: readonly string[], ...args: string[]) => {
    await using nodes = new FakeNodes("a", "b");
    for (const [id, it] of nodes.nodes) {
      nodes.nodes.set(id, { ...it, services: ["greeter", "old"] });
    }
    nodes.back = (it) => ({ ...it, services: served });
    return await nodes.run(...args);
  };
  const unnamed = await deploy(["greeter"]);
  assert.match(unnamed.out, /b still has to serve old \(unless named by --retired\)/);
  assert.match(unnamed.err, /retires old, .*`mycnet rolling-restart --only b,a --retired old`/);
  assert.match((await deploy(["greeter"], "--retired", "old")).out, /Restarted: b, a$/m);
  const broken = await deploy([], "--retired", "old");
  assert.match(broken.err, /timed out waiting for "b" to serve greeter\./);
  assert.match(broken.err, /Then continue with: mycnet rolling-restart --only b,a --retired old$/m);
});

Deno.test("--retired is not suggested for the runtime's own services", async () => {
  const deploy = async (services: readonly string[]) => {
    await using nodes = new FakeNodes("a", "b");
    for (const [id, it] of nodes.nodes) nodes.nodes.set(id, { ...it, services });
    nodes.back = (it) => ({ ...it, services: [] });
    return await nodes.run();
  };
  const own = await deploy(["mycnet.coordination"]);
  assert.match(own.out, /b still has to serve mycnet\.coordination$/m);
  assert.doesNotMatch(own.err, /retire/);
  const mixed = await deploy(["mycnet.coordination", "old"]);
  assert.match(mixed.out, /b still has to serve mycnet\.coordination$/m);
  assert.doesNotMatch(mixed.err, /--retired \S*mycnet/);
});

Deno.test("a node without upkeep is named and left out, and the others restart", async () => {
  await using nodes = new FakeNodes("a", "b");
  nodes.silent = ["w"];
  nodes.withoutUpkeep = [{ id: "w", type: "rhizomorph" }];
  const { code, out, err } = await nodes.run();
  assert.equal(code, 0, err);
  assert.match(err, /"w" does not run the plugin "upkeep".*"views": \{\}/);
  assert.match(out, /^Restarted: b, a\. Not restarted: w$/m);
  assert.doesNotMatch(out, /complete/);
  assert.match((await nodes.run("--type", "sclerotia")).out, /complete/);
});
