/**
 * Deploys and rolls back every change of a session type that the guide lists, each on a type of its
 * own. It counts as an outage, because some of them are not safe and degrade health.
 */
import { replicationLog } from "../../../../core/contracts/replication_log.ts";
import type { Node } from "../../../../mod.ts";
import type { Member } from "../cluster.ts";
import type { Life } from "../life.ts";
import { schemaChanges } from "../schema/changes.ts";
import { Caller, keys, MemberType } from "../schema/member_type.ts";
import type { LifeEvent } from "../event.ts";

const trials = Object.entries(schemaChanges).map(([title, change], at) => ({
  title,
  change,
  before: new MemberType(`member${at}`, 1, {}),
  after: new MemberType(`member${at}`, 2, change),
}));

class Rollout {
  /** The changes that each host has after its next start. */
  readonly #code = new Map<string, "all" | "accepted" | "none">();
  readonly #hosted = new Map<string, AsyncDisposable[]>();

  constructor(readonly life: Life) {}

  async begin(): Promise<void> {
    const { cluster, workloads, health } = this.life;
    workloads.set("schemas", { host: (node) => this.#host(node), check: () => [] });
    for (const { value } of cluster.hosts) this.#host(value);
    await health.untilGood();
    for (const { before } of trials) {
      const caller = new Caller(cluster.worker.value, before);
      await Promise.all(keys.map((key, rank) => caller.session(key).set({ rank })));
    }
  }

  async restart(hosts: readonly Member[], code: "all" | "accepted" | "none"): Promise<void> {
    const { sim, cluster } = this.life;
    for (const host of hosts) {
      this.#code.set(host.name, code);
      await cluster.stop(host);
      await cluster.start(host);
      await sim.run(1500);
      await this.life.eventually(
        `${host.name} is not back`,
        60_000,
        () => [host.value.health().waitingFor ?? []].flat(),
      );
    }
  }

  async probe(phase: "mixed" | "deployed" | "rolledBack" | "returned"): Promise<void> {
    const { sim, cluster } = this.life;
    await Promise.all(trials.map(async ({ title, change, before, after }) => {
      const older = new Caller(cluster.worker.value, before);
      const newer = new Caller(cluster.worker.value, after);
      try {
        await change[phase]?.({ sim, older, newer, canary: cluster.hosts[0].value });
        if (change.isRefused && phase === "mixed") return;
        await older.assertWorks(phase === "mixed" ? 0 : 1);
        if (!change.isRefused && phase !== "rolledBack") await newer.assertWorks();
      } catch (cause) {
        throw new Error(`"${title}", ${phase}: ${cause}`, { cause });
      }
    }));
  }

  async end(): Promise<void> {
    const { sim, cluster, workloads } = this.life;
    workloads.delete("schemas");
    await Promise.all([...this.#hosted.values()].flat().map((it) => it[Symbol.asyncDispose]()));
    await sim.run(1000);
    const logs = cluster.hosts[0].value.get(replicationLog);
    await Promise.all(trials.map((it) => logs.drop(it.before.definition.name)));
  }

  #host(node: Node): void {
    const code = this.#code.get(node.id);
    const hosted = trials.map(({ change, before, after }) => {
      const isNew = code === "all" || (code === "accepted" && !change.isRefused);
      return (isNew ? after : before).host(node);
    });
    this.#hosted.set(node.id, hosted);
  }
}

export const schemaChange: LifeEvent = {
  kind: "outage",
  async run(life) {
    const { hosts } = life.cluster;
    const rollout = new Rollout(life);
    await rollout.begin();
    await rollout.restart([hosts[0]], "all");
    await rollout.probe("mixed");
    await rollout.restart(hosts, "accepted");
    await rollout.probe("deployed");
    await rollout.restart(hosts, "none");
    await rollout.probe("rolledBack");
    await rollout.restart([hosts[0]], "accepted");
    await rollout.probe("returned");
    await rollout.end();
  },
};
