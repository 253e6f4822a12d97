/**
 * Finds the memories that no node holds, which have no primary to report them.
 *
 * Full nodes ask the holders of every memory. Other nodes ask only when they have a reason, so that
 * many workers cause no traffic while all is well.
 */
import { errorFields, type MemoryStatus } from "../../../core/mod.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import { type MemoryRecord, rolesChanged } from "./records.ts";
import { lostRegionRemedy } from "./regions.ts";
import type { ReplicaManager } from "./replica_manager.ts";

const checkMs = 5000;
const remedies = new Map([
  ["region", lostRegionRemedy],
  ["vm", "Boot it with `mycnet vm start`, or run `mycnet vm stop --force`."],
]);
const otherRemedy = "Start it again, or run `mycnet memory remove`.";

interface Finding {
  /** False while a silent holder may still have a copy. */
  readonly isLost: boolean;
  readonly problem: string;
}

/** Checks the memories periodically, for health and metrics. */
export class LostMemories implements Disposable {
  readonly #dependencies: ReplicationDependencies;
  readonly #replicas: ReplicaManager;
  readonly #findings = new Map<string, Finding>();
  /** The names of the memories that are being checked. */
  readonly #checking = new Set<string>();
  readonly #resources = new DisposableStack();

  constructor(dependencies: ReplicationDependencies, replicas: ReplicaManager) {
    this.#dependencies = dependencies;
    this.#replicas = replicas;
    const { host } = dependencies;
    this.#resources.use(host.every(checkMs, () => this.#checkAll()));
    this.#resources.use(host.on(rolesChanged, (name) => void this.#findings.delete(name)));
  }

  names(): string[] {
    return [...this.#findings.keys()];
  }

  problems(): string[] {
    return [...this.#findings.values().take(3)].map((it) => it.problem);
  }

  /** Lists all memories, and marks those that are known to be lost. */
  async list(): Promise<MemoryStatus[]> {
    const all = await this.#replicas.list();
    return all.map((it) => this.#findings.get(it.name)?.isLost ? { ...it, lost: true } : it);
  }

  [Symbol.dispose](): void {
    this.#resources.dispose();
  }

  #checkAll(): void {
    const doubtful = this.#dependencies.records.watched().filter((it) => this.#isInDoubt(it));
    const names = new Set(doubtful.map((it) => it.name));
    for (const name of this.#findings.keys()) if (!names.has(name)) this.#findings.delete(name);
    for (const record of doubtful) if (!this.#checking.has(record.name)) void this.#check(record);
  }

  #isInDoubt({ name, primary, backup }: MemoryRecord): boolean {
    const { self, peers, isRemoved } = this.#dependencies;
    if (self.type === "hyphae" || this.#replicas.replicaOf(name) !== undefined) return false;
    if (self.type === "sclerotia" || [primary.node, backup?.node].includes(self.id)) return true;
    return peers.get(primary.node)?.state !== "alive" || isRemoved(primary.node);
  }

  async #check(record: MemoryRecord): Promise<void> {
    const { name } = record;
    this.#checking.add(name);
    try {
      const finding = await this.#examine(record);
      if (finding === undefined || !this.#isInDoubt(record)) this.#findings.delete(name);
      else this.#findings.set(name, finding);
    } catch (error) {
      this.#dependencies.host.log.debug("Cannot check a memory.", {
        memory: name,
        ...errorFields(error),
      });
    } finally {
      this.#checking.delete(name);
    }
  }

  async #examine(record: MemoryRecord): Promise<Finding | undefined> {
    const { name, kind, version, primary, backup } = record;
    const state = await this.#replicas.probe(record);
    if (state === "held") return undefined;
    const found = await this.#replicas.find(name);
    if (found.version !== version) return undefined;
    const nodes = backup ? `"${primary.node}" and "${backup.node}"` : `"${primary.node}"`;
    const unreachable = (advice: string): Finding => ({
      isLost: false,
      problem: `${kind} "${name}" has no reachable copy: ${nodes} held it; ${advice}`,
    });
    if (state === "unreachable") {
      return unreachable("start a holder that is down, or remove it if it is gone for good");
    }
    if (!await this.#replicas.isLost(found)) {
      if (state !== "departed") return undefined;
      return unreachable("unless one returns, it counts as lost after a minute");
    }
    const remedy = remedies.get(kind) ?? otherRemedy;
    return { isLost: true, problem: `${kind} "${name}" is lost. ${remedy}` };
  }
}
