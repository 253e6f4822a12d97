/**
 * Finds out which expiry rules (`expireAfter` and `expireFrom`) the hosts of a type declare.
 *
 * Suppose one host is deployed with a day, while the others keep sessions for a month. If its shards
 * followed it at once, they would delete sessions that a rollback cannot bring back. So a shard
 * shortens its rule only when no host has a longer one (shard_expiry.ts). A survey asks them all.
 *
 * A host is _absent_ if asking it fails with one of `absentCodes`. Any other error fails the survey.
 * An absent host may return with a longer rule, so it is awaited for a grace period:
 *
 * | a host that                               | is                                        |
 * |-------------------------------------------|-------------------------------------------|
 * | answers                                   | counted in `longest`                      |
 * | is absent, and has a copy or will return  | awaited, and its grace period starts anew |
 * | is absent, and seems to have left         | awaited until its grace period ends       |
 *
 * An answer with another rule also starts a grace period, in case that host then leaves the list.
 */
import {
  codeOf,
  type HealthReport,
  type Host,
  MycnetError,
  type ReplicationLog,
} from "../../../../core/mod.ts";
import type { SurveyedLog } from "../../../shared/shards/copy_survey.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { type ExpiryRule, isSameRule, longerRule, noExpiry } from "../handlers/lifetime.ts";
import type { SessionType } from "../handlers/session_type.ts";

/** For how long the shards of one node share an answer, in ms. */
const freshMs = 1000;
/** How often a shard checks whether all hosts declare the same rule as its primary, in ms. */
export const pollMs = 10_000;
/** After this long without a survey, no shard of this node is polling any more, in ms. */
const surveyLapseMs = 2 * pollMs;
/**
 * How long a host is still awaited after it seems to have left for good, in ms. A host that is only
 * stopping or starting looks the same for a moment, because it answers without the type.
 */
const departureGraceMs = 60_000;
/**
 * The errors from a node that is down or does not host the type, and from one whose policy does not
 * let this node host it.
 */
const absentCodes: readonly unknown[] = ["unavailable", "permission_denied"];

/** The dependencies of {@linkcode HostRules}. */
export interface HostRulesDependencies {
  readonly log: ReplicationLog;
  readonly open: OpenShards;
}

/** What the hosts declare. */
export interface DeclaredRules {
  /** The longest rule of those that have answered. */
  readonly longest: ExpiryRule;
  /** The hosts that have not answered, and may come back with a longer rule. */
  readonly awaited: readonly string[];
}

/** Reports the first type whose expiry waits for a host. Types of other plugins have no rules. */
export function expiryHealth(types: readonly (HostRules | undefined)[]): HealthReport {
  const reports = types.flatMap((it) => it?.health() ?? []);
  return reports.find((it) => it.status !== "healthy") ?? { status: "healthy" };
}

/** Asks the hosts of one type, on behalf of all its shards on this node. */
export class HostRules {
  readonly #type: SessionType;
  readonly #host: Host;
  readonly #dependencies: HostRulesDependencies;
  #answer: Promise<DeclaredRules> | undefined;
  /** Infinite while the hosts are being asked. */
  #staleAtMs = 0;
  /**
   * The hosts that the latest survey has missed. It lapses unless a shard asks again by `untilMs`.
   */
  #lastSurvey: { readonly awaited: readonly string[]; readonly untilMs: number } | undefined;
  /**
   * For each host that may have another rule, the start of its grace period: the last time that it
   * showed another rule or was expected back, or else the first time that it did not answer.
   */
  readonly #graceStartMs = new Map<string, number>();

  constructor(type: SessionType, dependencies: HostRulesDependencies) {
    this.#type = type;
    this.#host = type.host;
    this.#dependencies = dependencies;
  }

  /** @throws `no_quorum`; `unavailable`. */
  read(): Promise<DeclaredRules> {
    if (this.#answer === undefined || this.#host.now() >= this.#staleAtMs) {
      this.#staleAtMs = Infinity;
      this.#answer = this.#surveyHosts().finally(() =>
        this.#staleAtMs = this.#host.now() + freshMs
      );
    }
    return this.#answer;
  }

  /** Names the absent hosts for which a shard of this node waits. */
  health(): HealthReport {
    const survey = this.#lastSurvey;
    if (survey === undefined || survey.awaited.length === 0 || this.#host.now() >= survey.untilMs) {
      return { status: "healthy" };
    }
    const names = survey.awaited.map((it) => `"${it}"`).join(", ");
    const reason = `the expiry of "${this.#type.name}" waits for ${names}, which may have a ` +
      "longer expireAfter or none; start each such host, or `mycnet remove` it if it is gone for good";
    return { status: "degraded", reason, allowsDeploy: true };
  }

  async #surveyHosts(): Promise<DeclaredRules> {
    const { log, open } = this.#dependencies;
    const { name, rule } = this.#type;
    const shards = await open(name);
    const status = (await log.status()).find((it) => it.name === name);
    if (status === undefined) throw new MycnetError("unavailable", `"${name}" has no shards yet`);
    const holders = new Set(status.shards.flatMap((it) => it.copies).map((it) => it.node));
    this.#forgetAfterPause();
    const answers = new Map<string, ExpiryRule>();
    await Promise.all(status.hosts.map(async (node) => {
      try {
        const { expiry = noExpiry } = await shards.inspect(node);
        answers.set(node, expiry);
        if (isSameRule(expiry, rule)) this.#graceStartMs.delete(node);
        else this.#startGrace(node);
      } catch (error) {
        if (!absentCodes.includes(codeOf(error))) throw error;
        // A host that stops or fails is soon dropped from the copies, although it will return.
        const mayReturn = holders.has(node) || await (log as SurveyedLog).expectsBack(name, node);
        const isNewlyAbsent = !this.#graceStartMs.has(node);
        if (mayReturn || isNewlyAbsent) this.#startGrace(node);
      }
    }));
    const nowMs = this.#host.now();
    const awaited = this.#hostsInGrace(nowMs).filter((it) => !answers.has(it)).sort();
    this.#lastSurvey = { awaited, untilMs: nowMs + surveyLapseMs };
    return { longest: answers.values().reduce((a, b) => longerRule(a, b), rule), awaited };
  }

  #startGrace(node: string): void {
    this.#graceStartMs.set(node, this.#host.now());
  }

  #hostsInGrace(nowMs: number): string[] {
    return [...this.#graceStartMs]
      .filter(([, sinceMs]) => nowMs - sinceMs < departureGraceMs)
      .map(([node]) => node);
  }

  /** Forgets the grace periods after a time without surveys, as hosts may have come and gone. */
  #forgetAfterPause(): void {
    if (this.#host.now() >= (this.#lastSurvey?.untilMs ?? Infinity)) this.#graceStartMs.clear();
  }
}
