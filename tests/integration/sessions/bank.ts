/** Runs program.ts as several processes, and checks their accounts against what they were told. */
import assert from "node:assert/strict";
import type { TestCluster } from "../../harness/cluster.ts";
import { type Child, rootPath, startDeno, taskPermissions } from "../../harness/processes.ts";
import type { Account } from "./program.ts";

/** The processes that host accounts. */
export class Bank implements AsyncDisposable {
  readonly #cluster: TestCluster;
  readonly #stack = new AsyncDisposableStack();
  readonly #running = new Map<string, Child>();
  readonly #labels: string[] = [];

  constructor(cluster: TestCluster) {
    this.#cluster = cluster;
  }

  start(ids: readonly string[]): void {
    for (const id of ids) {
      const label = `${id}${this.#labels.length}`;
      const args = [
        `${rootPath}tests/integration/sessions/program.ts`,
        this.#cluster.configPath(id),
        label,
      ];
      const child = startDeno(["run", ...taskPermissions("node"), ...args], {
        cwd: this.#cluster.folder,
      });
      this.#labels.push(label);
      this.#running.set(id, this.#stack.use(child));
    }
  }

  async kill(ids: readonly string[]): Promise<void> {
    await Promise.all(ids.map((id) => this.#running.get(id)!.kill()));
    for (const id of ids) this.#running.delete(id);
  }

  /** Waits until every running process has made `more` further changes of each kind. */
  async progress(more: number): Promise<void> {
    await Promise.all([...this.#running.values()].map((child) => {
      const before = JSON.parse(child.stdout.at(-1) ?? "{}").count ?? 0;
      return child.json("progress", ({ count }) => Number(count) >= before + more || undefined);
    }));
  }

  /** Ends the load. Each acknowledged change must be there once, and each transfer whole. */
  async check(): Promise<void> {
    const children = [...this.#running.values()];
    for (const child of children) await child.type("pause");
    for (const child of children) await child.event("paused");
    await children[0].type("dump");
    const { accounts } = await children[0].event<{ accounts: Account[] }>("dump");
    const found = Map.groupBy(accounts.flatMap((it) => it.changes), (id) => id);
    let increments = 0;
    for (const [id, { length }] of found) {
      const isIncrement = id.startsWith("increment");
      assert.equal(length, isIncrement ? 1 : 2, `${id} is in the accounts ${length} times`);
      if (isIncrement) increments++;
    }
    assert.equal(accounts.reduce((sum, it) => sum + it.balance, 0), increments);
    for (const label of this.#labels) {
      const text = await Deno.readTextFile(`${this.#cluster.folder}/${label}.log`);
      for (const [outcome, id] of text.split("\n").slice(0, -1).map((it) => it.split(":"))) {
        assert.equal(found.has(id), outcome === "acknowledged", `${id} was ${outcome}`);
      }
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }
}
