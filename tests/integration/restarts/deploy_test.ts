// Everyday changes of a cluster of real processes behind nginx, under load from HTTP and node clients.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { client } from "@mycnet/client";
import { coordination } from "../../../core/contracts/coordination.ts";
import { type Client, createNode, type Node } from "../../../mod.ts";
import { startNginx, withoutNginx } from "../../harness/nginx.ts";
import { freePort } from "../../harness/ports.ts";
import { type Child, nodeArguments, started, startMycnet } from "../../harness/processes.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { waitFor } from "../../harness/wait.ts";
import { ordersOf, shop } from "./shop.ts";

const [oldIds, newIds] = [["a", "b", "c"], ["d", "e", "f"]];
const ids = [...oldIds, ...newIds];
/**
 * Closing a port resets a connection that arrives in that millisecond, and nginx answers 502
 * (docs/operations/restarts.md). The test closes eight busy ports. Such a request must not have
 * run.
 */
const maxResets = 3;

/** Calls, finite streams and writes, each in a loop, until disposed of. */
class Load implements AsyncDisposable {
  readonly failures: string[] = [];
  readonly written: string[] = [];
  /** The rounds that nginx answered with 502. */
  readonly reset: string[] = [];
  /** The version that each kind of client saw last. */
  readonly versions = new Map<string, number>();
  phase = "start";
  readonly #rounds = new Map<string, number>();
  readonly #loops: Promise<void>[] = [];
  #isOver = false;

  constructor(clients: Record<string, Client<typeof shop>>, node: Node) {
    for (const [name, { version, count, put }] of Object.entries(clients)) {
      this.#loop(`${name} call`, async () => void this.versions.set(name, await version(null)));
      this.#loop(`${name} stream`, async () => {
        assert.deepEqual(await Array.fromAsync(count(5)), [0, 1, 2, 3, 4]);
      });
      this.#write(`${name} put`, (key) => put({ key }));
    }
    this.#write("node set", (key) => ordersOf(node).set(key, true));
  }

  get total(): number {
    return [...this.#rounds.values()].reduce((a, b) => a + b);
  }

  /** Waits until every loop has run three more times, and checks that nothing has failed. */
  async check(): Promise<void> {
    const before = new Map(this.#rounds);
    await waitFor(
      "three more rounds of each loop",
      () => this.#rounds,
      (now) => [...before].every(([name, rounds]) => now.get(name)! >= rounds + 3),
    );
    assert.deepEqual(this.failures.slice(0, 10), []);
  }

  #write(name: string, write: (key: string) => Promise<unknown>): void {
    this.#loop(name, async (round) => {
      await write(`${name} ${round}`);
      this.written.push(`${name} ${round}`);
    });
  }

  #loop(name: string, work: (round: number) => Promise<void>): void {
    this.#rounds.set(name, 0);
    this.#loops.push((async () => {
      for (let round = 0; !this.#isOver; round++) {
        await work(round).catch((error) => {
          const isReset = /responded 502/.test(`${error}`) && this.reset.length < maxResets;
          if (isReset) this.reset.push(`${name} ${round}`);
          else this.failures.push(`${new Date().toISOString()} ${this.phase}, ${name}: ${error}`);
        });
        this.#rounds.set(name, round + 1);
        await sleep(50); // Sets the rate.
      }
    })());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#loops);
  }
}

Deno.test(
  "a deploy, replacing every node and scaling to one fail no accepted call and lose no write",
  {
    ignore: withoutNginx,
  },
  async () => {
    await using stack = new AsyncDisposableStack();
    const cluster = stack.use(
      await TestCluster.create([
        ...ids.map((id) => ({ id, type: "sclerotia" as const })),
        { id: "client", type: "hyphae" },
      ]),
    );
    const [gateways, gossip] = [0, 1].map(() => ids.map(() => `127.0.0.1:${freePort()}`));
    for (const [at, id] of ids.entries()) {
      const gateway = { bindAddress: gateways[at], services: ["shop"], anonymous: ["shop"] };
      const swim = { bindAddress: gossip[at], join: gossip.slice(0, at) };
      const plugins = { "greeter": false, "static": {}, swim, "public-gateway": gateway };
      await cluster.declare(id, [], { plugins });
    }
    const app = `${cluster.folder}/app.ts`;
    const install = (version: number) =>
      Deno.writeTextFile(
        app,
        `import { shopApp } from "${import.meta.resolve("./shop.ts")}";
      export default shopApp(${version});`,
      );
    const processes = new Map<string, Child>();
    let hasPassed = false;
    stack.defer(() => {
      if (hasPassed) return;
      for (const [id, { stderr }] of processes) {
        console.log(`--- ${id}\n${stderr.slice(-25).join("\n")}`);
      }
    });
    const start = async (id: string) => {
      const args = [...nodeArguments, app, "--supervise", "--config", cluster.configPath(id)];
      const child = stack.use(startMycnet(args));
      processes.set(id, child);
      await started(child);
    };
    const mycnet = async (asked: string, ...args: string[]) =>
      assert.match(await mycnetAt(cluster, asked, ...args), /^0 /);
    const leave = async (id: string, asked: string) => {
      await mycnet(asked, "leave", id);
      assert.equal((await processes.get(id)!.ended()).code, 0);
    };

    await install(1);
    for (const id of oldIds) await start(id);
    const nginx = stack.use(await startNginx(cluster.folder, gateways));
    const proxyErrors = () => nginx.stderr.filter((it) => !it.includes("Connection refused"));
    stack.defer(() => void (hasPassed || console.log(proxyErrors().slice(-25).join("\n"))));
    await cluster.declare("client", oldIds, { plugins: { greeter: false, admin: false } });
    const node = stack.use(await createNode({ config: cluster.configPath("client"), log() {} }));
    /** Waits until these nodes are in the Raft group, and it tolerates a failure. */
    const members = (...wanted: string[]) =>
      waitFor(
        `${wanted} in the Raft group`,
        () => node.get(coordination).status({ timeout: "60s" }),
        ({ voters, learners, spare }) =>
          spare >= 1 && wanted.every((it) => [...voters, ...learners].includes(it)),
      );
    await members(...oldIds);
    const http = client<typeof shop>(`${nginx.url}/services/shop`, { attempts: 1 });
    const load = stack.use(new Load({ http, node: node.client(shop) } as never, node));
    await load.check();

    load.phase = "deploy";
    await install(2);
    await mycnet("a", "rolling-restart", "--delay", "200ms");
    await load.check();
    assert.deepEqual(Object.fromEntries(load.versions), { http: 2, node: 2 });

    for (const [at, id] of newIds.entries()) {
      load.phase = `${id} replaces ${oldIds[at]}`;
      await start(id);
      await members(id);
      await leave(oldIds[at], id);
      await load.check();
    }

    load.phase = "scaling down";
    for (const id of ["d", "e"]) await leave(id, "f");
    await load.check();
    await load[Symbol.asyncDispose]();
    assert.deepEqual(load.failures, []);
    assert.deepEqual((await node.get(coordination).status()).voters, ["f"]);
    const stored = new Set((await ordersOf(node).list()).map(({ key }) => key));
    assert.deepEqual(load.written.filter((it) => !stored.has(it)), []);
    assert.deepEqual(load.reset.filter((it) => stored.has(it)), []);
    const resets = proxyErrors().filter((it) =>
      /reset by peer|prematurely closed|Broken pipe/.test(it)
    );
    assert.ok(resets.length >= load.reset.length, "nginx answered 502 for another reason");
    hasPassed = true;
    console.log(
      `${load.total} operations, ${load.written.length} of them writes; ${load.reset.length} reset.`,
    );
  },
);
