// Every machine of a cluster is replaced under load, with the commands of docs/operations.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import { createNode } from "../../../mod.ts";
import { freePort } from "../../harness/ports.ts";
import {
  type Child,
  nodeArguments,
  started,
  startMycnet,
  tempFolder,
} from "../../harness/processes.ts";
import { logTails, waitFor } from "../../harness/wait.ts";
import { inMemory, onDisk, tickets } from "./counters.ts";

const app = `${import.meta.dirname}/counters.ts`;

/** Machines that each have a folder of their own, and share only tokens. */
class Machines implements AsyncDisposable {
  readonly #running = new Map<string, Child>();
  constructor(readonly root: string) {}

  /** Runs a command on a machine, and returns its output. */
  async mycnet(id: string, ...args: string[]): Promise<string> {
    const io = Object.assign(new FakeIo(), { cwd: `${this.root}/${id}` });
    const { code, out, err } = await cli(args, io);
    assert.equal(code, 0, `mycnet ${args[0]} on ${id}: ${out}${err}${logTails()}`);
    return out;
  }

  /** Creates the cluster on the first machine, and has the newest node invite any other. */
  async enrol(id: string, type: string, mycnet: object): Promise<void> {
    await Deno.mkdir(`${this.root}/${id}`);
    await Deno.writeTextFile(`${this.root}/${id}/deno.json`, JSON.stringify({ mycnet }));
    const inviter = [...this.#running.keys()].at(-1);
    if (inviter === undefined) return void await this.mycnet(id, "init", "--id", id);
    const invite = ["invite", "--type", type, "--trusted", "--json"];
    const { token } = JSON.parse(await this.mycnet(inviter, ...invite));
    await using join = startMycnet(["join", token, "--id", id], { cwd: `${this.root}/${id}` });
    assert.equal((await join.ended()).code, 0, join.stderr.join("\n"));
  }

  async add(id: string): Promise<void> {
    const port = () => ({ bindAddress: `127.0.0.1:${freePort()}` });
    const plugins = { replication: {}, swim: port(), admin: port() };
    await this.enrol(id, "sclerotia", { node: port(), plugins });
    const child = startMycnet([...nodeArguments, app], { cwd: `${this.root}/${id}` });
    this.#running.set(id, child);
    await started(child);
    if (!this.#running.has("a")) await this.#signIntermediate(id);
    await waitFor(`the intermediate CA of ${id}`, () => this.mycnet(id, "invite"));
  }

  async leave(id: string, asked: string): Promise<void> {
    await this.mycnet(asked, "leave", id);
    assert.equal((await this.#running.get(id)!.ended()).code, 0);
    await this.#running.get(id)![Symbol.asyncDispose]();
    this.#running.delete(id);
  }

  async healthy(): Promise<void> {
    for (const id of this.#running.keys()) {
      const read = async () => JSON.parse(await this.mycnet(id, "status", "--json"));
      await waitFor(
        `${id} to be healthy`,
        read,
        (it) => it.health.status === "healthy" && !it.waitingFor,
      );
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#running.values().map((it) => it[Symbol.asyncDispose]()));
  }

  /** The root key stays on the first machine after its node has left. */
  async #signIntermediate(id: string): Promise<void> {
    const request = `${this.root}/a/${id}.csr`;
    await Deno.writeTextFile(request, await this.mycnet(id, "certs", "request", "--node", id));
    const signed = await this.mycnet("a", "certs", "sign", request);
    await Deno.writeTextFile(`${this.root}/${id}/.mycnet/nodes/${id}/intermediate.pem`, signed);
  }
}

/** Increments counters until disposed of. Each must return 1, 2, 3 and so on. */
class Load implements AsyncDisposable {
  readonly #counts = new Map<string, number>();
  readonly #failures: string[] = [];
  readonly #loops: Promise<unknown>[] = [];
  #isOver = false;

  add(name: string, next: () => Promise<number>): void {
    this.#counts.set(name, 0);
    const failed = (error) => this.#failures.push(`${new Date().toISOString()} ${name}: ${error}`);
    this.#loops.push(this.#count(name, next).catch(failed));
  }

  /** Waits until every counter has advanced, and checks that nothing has failed. */
  async check(): Promise<void> {
    const before = [...this.#counts];
    const hasAdvanced = () => before.every(([name, count]) => this.#counts.get(name)! > count + 1);
    await waitFor("more calls", () => this.#failures.length > 0 || hasAdvanced());
    assert.equal(this.#failures.length, 0, `${this.#failures.join("\n")}${logTails()}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#loops);
  }

  async #count(name: string, next: () => Promise<number>): Promise<void> {
    for (let count = 1; !this.#isOver; count++) {
      assert.equal(await next(), count);
      this.#counts.set(name, count);
      await sleep(50); // Sets the rate.
    }
  }
}

Deno.test("replacing every machine fails no call, and loses no session or region", async () => {
  await using folder = await tempFolder();
  await using machines = new Machines(folder.path);
  for (const id of "abc") await machines.add(id);
  await machines.healthy();
  await machines.enrol("client", "hyphae", {
    node: { bindAddress: false },
    plugins: { admin: false },
  });
  await using client = await createNode({ config: `${folder.path}/client/deno.json`, log() {} });

  await using load = new Load();
  const options = { timeout: "30s" }; // Simulations check how long a call waits.
  load.add("region", () => client.client(tickets).next(null, options));
  for (const type of [onDisk, inMemory]) {
    for (const key of "123456") {
      load.add(`${type.name} ${key}`, () => client.session(type, key).next(null, options));
    }
  }
  await load.check();

  for (const [old, fresh] of ["ad", "be", "cf"]) {
    await machines.add(fresh);
    await machines.healthy();
    await machines.leave(old, fresh);
    await load.check();
  }
  await machines.healthy();
  await load.check();
  const { voters } = JSON.parse(await machines.mycnet("f", "coordination", "--json"));
  assert.deepEqual(voters.sort(), ["d", "e", "f"]);
});
