/** Finds out which expiry rules the hosts of a type declare. */
import {
  codeOf,
  type Coordination,
  type Host,
  MycnetError,
  type ReplicationLog,
} from "../../../../core/mod.ts";
import { decodeFormat, formatRecord } from "../../../shared/node/cluster_format.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { type ExpiryRule, longerRule, noExpiry } from "../handlers/lifetime.ts";
import type { SessionType } from "../handlers/session_type.ts";

/** The first format in which shards record their rule. */
const recordedRulesFormat = 10;
/** For how long the shards of one node share an answer, in ms. */
const freshMs = 1000;
/** A former host no longer knows that a worker is a host, and refuses it. */
const absentCodes: readonly unknown[] = ["unavailable", "permission_denied"];

/** The dependencies of {@linkcode HostRules}. */
export interface HostRulesDependencies {
  readonly log: ReplicationLog;
  readonly engines: Iterable<Coordination>;
  readonly open: OpenShards;
}

/** What the hosts of a finalized cluster declare. */
export interface DeclaredRules {
  /** The longest rule of those that have answered. */
  readonly longest: ExpiryRule;
  /** False if a host that holds a copy has not answered. It may come back with a longer rule. */
  readonly isComplete: boolean;
}

/** Asks the hosts of one type, on behalf of all its shards on this node. */
export class HostRules {
  readonly #type: SessionType;
  readonly #host: Host;
  readonly #node: HostRulesDependencies;
  #answer: Promise<DeclaredRules | undefined> | undefined;
  /** Infinite while the hosts are being asked. */
  #staleAtMs = 0;

  constructor(type: SessionType, node: HostRulesDependencies) {
    this.#type = type;
    this.#host = type.host;
    this.#node = node;
  }

  /** Returns undefined until the upgrade is finalized. @throws `no_quorum`; `unavailable`. */
  read(): Promise<DeclaredRules | undefined> {
    if (this.#answer === undefined || this.#host.now() >= this.#staleAtMs) {
      this.#staleAtMs = Infinity;
      this.#answer = this.#ask().finally(() => this.#staleAtMs = this.#host.now() + freshMs);
    }
    return this.#answer;
  }

  async #ask(): Promise<DeclaredRules | undefined> {
    const { log, engines: [engine], open } = this.#node;
    const { name, rule } = this.#type;
    if (engine === undefined) throw new MycnetError("unavailable", "no coordination plugin runs");
    const { entries: [format] } = await engine.read(formatRecord.table);
    if (decodeFormat(format?.value) < recordedRulesFormat) return undefined;

    const shards = await open(name);
    const status = (await log.status()).find((it) => it.name === name);
    if (status === undefined) throw new MycnetError("unavailable", `"${name}" has no shards yet`);
    const holders = new Set(status.shards.flatMap((it) => it.copies).map((it) => it.node));
    let longest = rule;
    let isComplete = true;
    await Promise.all(status.hosts.map(async (node) => {
      try {
        const { expiry = noExpiry } = await shards.inspect(node);
        longest = longerRule(longest, expiry);
      } catch (error) {
        if (!absentCodes.includes(codeOf(error))) throw error;
        if (holders.has(node)) isComplete = false;
      }
    }));
    return { longest, isComplete };
  }
}
