// The commands of the guide's key rotation, as printed, while a worker serves requests.
import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { createNode, type Node } from "../../../mod.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { Machine } from "../../harness/machine.ts";
import { freePort } from "../../harness/ports.ts";
import {
  Child,
  nodeArguments,
  rootPath,
  started,
  startMycnet,
  tempFolder,
} from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { tickets } from "./rotation_app.ts";

const guide = Deno.readTextFileSync(`${rootPath}docs/operations/encryption-at-rest.md`);
const rotation = /^## Rotate the key$(.*?)^#/ms.exec(guide)![1];
const steps = Array.from(
  rotation.matchAll(/^\d\. (On [^,]+),.*?```sh\n(.*?)```/gms),
  ([, place, script]) => ({ place, script }),
);
const patienceMs = 180_000;
const anyPort = { bindAddress: "127.0.0.1:0" };

/** A machine with its own state folder and key file. */
class Server {
  readonly #machine: Machine;
  readonly #safe: string;
  readonly keyPath: string;

  constructor(machine: Machine, safe: string) {
    this.#machine = machine;
    this.#safe = safe;
    this.keyPath = `${safe}/../${machine.id}.key`;
  }

  get #options() {
    return {
      cwd: this.#machine.stateDir,
      env: { MYCNET_STATE_KEY_PATH: this.keyPath },
      patienceMs,
    };
  }

  /** Runs lines of the guide, and returns what they print. */
  async run(script: string, expectedCode = 0): Promise<string> {
    const mycnet = `mycnet() { "${Deno.execPath()}" run -q -A "${rootPath}mod.ts" "$@"; }\n`;
    const lines = mycnet + script.replaceAll("/media/safe", this.#safe);
    await using shell = new Child("sh", ["-ec", lines], this.#options);
    const { code } = await shell.ended();
    const printed = [...shell.stdout, ...shell.stderr].join("\n");
    assert.equal(code, expectedCode, `${script}\n${printed}`);
    return printed;
  }

  async start(bindAddress: string, seeds: readonly string[]): Promise<AsyncDisposable> {
    const { id, stateDir } = this.#machine;
    const plugins = { admin: anyPort, swim: anyPort, static: { seeds } };
    const mycnet = { node: { id, stateDir, bindAddress }, plugins };
    await Deno.writeTextFile(`${stateDir}/deno.json`, JSON.stringify({ mycnet }));
    const app = `${rootPath}tests/integration/encryption/rotation_app.ts`;
    const child = startMycnet([...nodeArguments, "--supervise", app], this.#options);
    await started(child);
    return {
      async [Symbol.asyncDispose]() {
        await using _child = child;
        await child.stop();
      },
    };
  }
}

/** Takes tickets until disposed. A call may fail while the only worker or full node restarts. */
class Customer implements AsyncDisposable {
  readonly taken: number[] = [];
  #calls = 0;
  #lastError: unknown;
  #isStopped = false;
  readonly #running: Promise<void>;

  constructor(client: Node) {
    this.#running = this.#run(client);
  }

  async #run(client: Node): Promise<void> {
    while (!this.#isStopped) {
      this.#calls++;
      await client.client(tickets).next(undefined, { timeout: "2s" })
        .then((it) => this.taken.push(it), (error) => this.#lastError = error);
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
  }

  /** Waits for another ticket, and checks that none was repeated or invented. */
  async assertServed(): Promise<void> {
    const before = this.taken.length;
    await waitFor("another ticket", () => `${this.#lastError}`, () => this.taken.length > before);
    assert.deepEqual(this.taken, [...new Set(this.taken)].sort((a, b) => a - b));
    assert.ok(this.taken.at(-1)! <= this.#calls);
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true;
    return this.#running;
  }
}

Deno.test("the guide's rotation gives no wrong answer, and keeps ca.key usable", async () => {
  await using folder = await tempFolder();
  const stateDir = `${folder.path}/state`;
  const safe = `${folder.path}/safe`;
  const nodes = [
    { id: "oak" },
    { id: "elm", type: "rhizomorph" },
    { id: "client", type: "hyphae" },
  ] as const;
  await initCluster({ stateDir, nodes, host: createHost() });
  await Deno.mkdir(safe);
  await Deno.rename(`${stateDir}/ca.key`, `${safe}/ca.key`);
  await using oakMachine = await Machine.create({ stateDir }, "oak");
  await using elmMachine = await Machine.create({ stateDir }, "elm");
  await Deno.copyFile(`${stateDir}/founder`, `${oakMachine.stateDir}/founder`);
  const oak = new Server(oakMachine, safe);
  const elm = new Server(elmMachine, safe);
  const formerId = (await oak.run("mycnet state-key add")).split("\n")[0];
  await elm.run("mycnet state-key add");
  await oak.run("mycnet state-key rewrite-ca /media/safe/ca.key");

  const seeds = [`127.0.0.1:${freePort()}`];
  await using oakProcess = new AsyncDisposableStack();
  oakProcess.use(await oak.start(seeds[0], []));
  await using _elm = await elm.start(`127.0.0.1:${freePort()}`, seeds);
  await using client = await createNode({
    config: false,
    host: createHost({ log() {} }),
    node: { id: "client", stateDir },
    plugins: { static: { seeds } },
  });
  await using customer = new Customer(client);
  await customer.assertServed();

  assert.match(
    await oak.run("mycnet state-key retire /media/safe/typo/former.keys", 1),
    /the folder .*safe\/typo does not exist/,
  );
  assert.match(
    await oak.run("mycnet state-key retire /media/safe/ca.key", 2),
    /ca\.key is not a file of state keys/,
  );

  assert.equal(steps.length, 4);
  const retire = /mycnet state-key retire.*/.exec(rotation)![0];
  const refusals = [/is still needed by .*key\.pem/, /is still needed by .*safe\/ca\.key/];
  for (const [at, { place, script }] of steps.entries()) {
    const servers = place === "On every machine" ? [oak, elm] : [oak];
    const printed: string[] = [];
    for (const server of servers) printed.push(await server.run(script));
    if (at < refusals.length) {
      assert.match(await oak.run(retire, 1), refusals[at]);
    }
    if (script.includes("mycnet status")) assert.match(printed[0], /is no longer needed/);
    await customer.assertServed();
  }

  assert.doesNotMatch(await oak.run("mycnet state-key list"), new RegExp(formerId));
  for (const path of [oak.keyPath, `${safe}/former.keys`]) {
    assert.equal(Deno.statSync(path).mode! & 0o777, 0o600);
  }
  await oakProcess.disposeAsync();
  await using _oak = await oak.start(seeds[0], []);
  await customer.assertServed();
  await oak.run("cp /media/safe/ca.key . && mycnet init --id yew");
});
