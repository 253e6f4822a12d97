// Runs the commands of the recovery guide as printed, while a worker serves requests.
import assert from "node:assert/strict";
import { basename } from "node:path";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { codeOf, createNode, defineTable, type Node } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { freePort } from "../../harness/ports.ts";
import { rootPath, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const guide = await Deno.readTextFile(`${rootPath}docs/operations/disaster-recovery.md`);
const state = z.object({ n: z.int() });
/** Hosted only by the full node. */
const accounts = defineTable("account", { state, shards: 2 });
/** Hosted only by the worker. */
const orders = defineTable("order", { state, shards: 2 });
const brief = { timeout: "2s" } as const;
const patient = { timeout: "60s" } as const;

/** Returns the lines of the shell blocks under a heading. */
function commandsOf(heading: string): string[] {
  const section = guide.split(/^#+ /m).find((it) => it.startsWith(`${heading}\n`))!;
  const blocks = [...section.matchAll(/```sh\n(.*?)\n```/gs)];
  assert.ok(blocks.length > 0, heading);
  return blocks.flatMap((it) => it[1].split("\n"));
}

/** A project folder, and the node that runs in it. */
class Machine implements AsyncDisposable {
  readonly address = `127.0.0.1:${freePort()}`;
  node: Node | undefined;

  constructor(readonly folder: string, readonly seeds: string[] = []) {
    Deno.mkdirSync(folder);
    Deno.writeTextFileSync(`${folder}/deno.json`, "{}");
  }

  async start(table?: typeof accounts): Promise<Node> {
    const anyPort = { bindAddress: "127.0.0.1:0" };
    this.node = await createNode({
      config: `${this.folder}/deno.json`,
      node: { bindAddress: this.address },
      plugins: {
        admin: anyPort,
        swim: anyPort,
        ...this.seeds.length > 0 && { static: { seeds: this.seeds } },
      },
      log() {},
    });
    if (table !== undefined) this.node.host(table);
    return this.node;
  }

  async sh(line: string): Promise<string> {
    const mycnet = `mycnet() { "$0" run -qA "${rootPath}mod.ts" "$@"; }`;
    const args = ["-c", `${mycnet}; ${line}`, Deno.execPath()];
    const { code, stdout, stderr } = await new Deno.Command("sh", { args, cwd: this.folder })
      .output();
    assert.equal(code, 0, `${line}: ${new TextDecoder().decode(stderr)}`);
    return new TextDecoder().decode(stdout);
  }

  /** Runs a section's commands. The node runs in this process, with `accounts` as its program. */
  async follow(heading: string, afterEach?: (line: string) => Promise<void>): Promise<void> {
    for (const line of commandsOf(heading)) {
      if (!line.startsWith("mycnet node")) await this.sh(line);
      else await this.start(line.includes("app.ts") ? accounts : undefined);
      await afterEach?.(line);
    }
  }

  async stop(): Promise<void> {
    await this.node?.stop();
    this.node = undefined;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

/** Repeats requests on a worker. They may fail, but each answer must be right. */
class Requests implements AsyncDisposable {
  readonly wrong: string[] = [];
  readonly #answers = new Map<string, number>();
  readonly #failures = new Map<string, number>();
  readonly #loops: Promise<void>[] = [];
  #isRunning = true;

  /** Expects each answer to be the same. */
  expectConstant(name: string, value: number, ask: () => Promise<number | undefined>): void {
    this.#loops.push(this.#repeat(name, ask, (answer) => answer === value));
  }

  /** Expects each answer to be higher than the previous one. */
  expectRising(name: string, ask: () => Promise<number>): void {
    let previous = 0;
    this.#loops.push(this.#repeat(name, ask, (answer = 0) => {
      const isHigher = answer > previous;
      previous = answer;
      return isHigher;
    }));
  }

  /** Waits until each of these requests has been answered twice more. */
  async untilAnswered(...names: string[]): Promise<void> {
    const before = new Map(this.#answers);
    const isBehind = (name: string) => (this.#answers.get(name) ?? 0) < (before.get(name) ?? 0) + 2;
    await waitFor("answers", () => names.filter(isBehind), (it) => it.length === 0);
  }

  /** Waits until a request has failed twice more, unless an answer is wrong. */
  async untilRefused(name: string): Promise<void> {
    const failures = () => this.#failures.get(name) ?? 0;
    const wanted = failures() + 2;
    await waitFor("failures", failures, (it) => it >= wanted || this.wrong.length > 0);
    assert.deepEqual(this.wrong, []);
  }

  async #repeat(
    name: string,
    ask: () => Promise<number | undefined>,
    isRight: (answer: number | undefined) => boolean,
  ): Promise<void> {
    while (this.#isRunning) {
      try {
        const answer = await ask();
        if (!isRight(answer)) this.wrong.push(`${name}: ${answer}`);
        this.#answers.set(name, (this.#answers.get(name) ?? 0) + 1);
      } catch (error) {
        if (codeOf(error) === undefined) this.wrong.push(`${name}: ${error}`);
        this.#failures.set(name, (this.#failures.get(name) ?? 0) + 1);
      }
      await new Promise((resolve) => setTimeout(resolve, 50)); // Paces the load.
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isRunning = false;
    await Promise.all(this.#loops);
  }
}

async function join(inviter: Machine, machine: Machine, type: string): Promise<void> {
  const { token } = JSON.parse(await inviter.sh(`mycnet invite --type ${type} --json`));
  await machine.sh(`mycnet join ${token} --id ${basename(machine.folder)}`);
}

async function fill(worker: Node): Promise<void> {
  await worker.store("settings", z.int()).set("plan", 7, patient);
  await worker.table(accounts).put("ada", { n: 100 }, patient);
}

/** The names of the requests that `serve` repeats. */
const all = ["plan", "balance", "order", "token"];

function serve(worker: Node): Requests {
  const requests = new Requests();
  requests.expectConstant("plan", 7, () => worker.store("settings", z.int()).get("plan", brief));
  requests.expectConstant("balance", 100, async () => {
    return (await worker.table(accounts).get("ada", brief))?.n;
  });
  requests.expectRising("order", async () => {
    const n = ((await worker.table(orders).get("last", brief))?.n ?? 0) + 1;
    await worker.table(orders).put("last", { n }, brief);
    return n;
  });
  requests.expectRising("token", async () => {
    await using lock = await worker.lock("ledger", { wait: "2s" });
    return lock.epoch;
  });
  return requests;
}

clusterTest("a worker gets no wrong answer while an operator follows the guide", async () => {
  await using folder = await tempFolder();
  await using oak = new Machine(`${folder.path}/oak`);
  await using fern = new Machine(`${folder.path}/fern`);
  await using yew = new Machine(`${folder.path}/yew`, [fern.address]);
  await oak.sh("mycnet init --id oak");
  await oak.start(accounts);
  await join(oak, fern, "rhizomorph");
  const worker = await fern.start(orders);
  await fill(worker);
  const invoices = worker.store("invoices", z.int());
  await invoices.set("last", 1);
  await using requests = serve(worker);
  await requests.untilAnswered(...all);
  await oak.follow("Take the backups");
  await requests.untilAnswered(...all);

  await oak.stop();
  await yew.sh("cp ../oak/*.backup ../oak/.mycnet/ca.key .");
  await yew.sh("cd ../fern/.mycnet && cp cluster.json ca.pem gossip.keyring ../../yew");
  await yew.follow("Rebuild the cluster", async (line) => {
    if (line.startsWith("mycnet node")) await requests.untilRefused("plan");
    if (!line.startsWith("mycnet coordination restore")) return;
    await requests.untilAnswered("plan", "order");
    // The lease from the lost group may end with the first attempt.
    await invoices.set("last", 2, patient).catch(() => invoices.set("last", 2, patient));
  });
  await requests.untilAnswered(...all);
  assert.equal(await invoices.get("last"), 2);
  assert.match(await yew.sh("mycnet restore data.backup --lost"), /^Restored nothing from /);

  await yew.stop();
  await yew.sh("cp -r .mycnet snapshot");
  await yew.start(accounts);
  await requests.untilAnswered(...all);
  await yew.stop();
  await yew.sh("rm -r .mycnet && mv snapshot .mycnet");
  await yew.follow("Restore the only full node from a snapshot");
  await yew.stop();
  await yew.start(accounts);
  await requests.untilAnswered(...all);
  await yew.follow("If the Raft backup is the older file");
  await requests.untilAnswered("plan", "order");
  assert.equal(await invoices.get("last"), 1);
  assert.deepEqual(requests.wrong, []);

  // This one takes the worker's orders back on purpose, so its callers stop first.
  await requests[Symbol.asyncDispose]();
  await worker.table(accounts).put("ada", { n: 99 }, patient);
  await yew.follow("Restore several machines from snapshots");
  assert.deepEqual(await worker.table(accounts).get("ada", patient), { n: 100 });
});

clusterTest(
  "a worker gets no wrong answer while one of three voters returns from a snapshot",
  async () => {
    await using folder = await tempFolder();
    await using oak = new Machine(`${folder.path}/oak`);
    await using elm = new Machine(`${folder.path}/elm`);
    await using ash = new Machine(`${folder.path}/ash`);
    await using fern = new Machine(`${folder.path}/fern`);
    await oak.sh("mycnet init --id oak");
    await oak.start(accounts);
    await join(oak, elm, "sclerotia");
    await join(oak, ash, "sclerotia");
    await join(oak, fern, "rhizomorph");
    await Promise.all([elm.start(accounts), ash.start(accounts)]);
    const worker = await fern.start(orders);
    const status = () => worker.get(coordination).status();
    await waitFor("three voters", status, (it) => it.spare === 1);
    await elm.stop();
    await elm.sh("cp -r .mycnet snapshot");
    await elm.start(accounts);
    await fill(worker);
    await using requests = serve(worker);
    await requests.untilAnswered(...all);

    await elm.stop();
    await elm.sh("rm -r .mycnet && mv snapshot .mycnet");
    await elm.follow("Restore a machine from a snapshot");
    await waitFor("the third vote", status, (it) => it.spare === 1);
    await requests.untilAnswered(...all);
    assert.deepEqual(requests.wrong, []);
  },
);
