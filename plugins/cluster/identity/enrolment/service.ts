/** The part of an enrolment plugin that runs with the node, whatever the platform. */
import {
  type Capability,
  capability,
  coordination,
  gossipKeys,
  healthSources,
  holders,
  type Host,
  identity,
  invitations,
  issuer,
  live,
  type Membership,
  membership,
  memberStates,
  MycnetError,
  partsOf,
  peers,
  type Scope,
  settings,
  textOf,
} from "../../../../core/mod.ts";
import { fingerprint } from "../../../shared/certificates/chain.ts";
import { nodePaths } from "../../../shared/storage/state_files.ts";
import { auditLogs } from "../../../shared/node/audit.ts";
import { WorkloadEnroller } from "./enroller.ts";
import { forgetLongLeft, ForgottenNodes, leftForMs } from "./forgotten.ts";
import { RootKeeper } from "./root_keeper.ts";
import { Roster } from "./roster.ts";
import { enrollers, enrolmentRecords } from "./slots.ts";
import type { TrustSource } from "./trust_source.ts";

/** The gossip tag that marks a node as a workload. Its value identifies the installation. */
const workloadTag = "enrolled";

/** The capability of an enrolment plugin. */
export const enrolment: Capability<object> = capability("enrolment");

/** The dependencies of an enrolment plugin. */
export const enrolmentNeeds = {
  settings,
  identity,
  issuer,
  peers,
  invitations, // It accepts the connections of workloads that join.
  memberships: live(membership),
  keys: live(gossipKeys),
  groups: live(coordination),
  holders: live(holders),
  records: live(enrolmentRecords),
  audit: live(auditLogs),
};

/** The platform-specific parts of enrolment. */
export interface Platform {
  readonly source: TrustSource;
  /**
   * Names the set of workloads that this node's platform knows. Other workloads are never
   * forgotten.
   */
  readonly installation: string;
  /** The time between two sweeps, in ms. */
  readonly intervalMs: number;
  /** True if the operator keeps the root key elsewhere. */
  readonly isRootOffline?: boolean;
  /** Creates the task that finds and forgets departed workloads. */
  sweeper(roster: Roster): { sweep(signal: AbortSignal): Promise<void> };
}

/** Marks this node as a workload. A sclerotium also certifies and forgets others, and keeps the CA. */
export async function serveEnrolment(
  { needs, host, signal, own, contribute }: Scope<unknown, typeof enrolmentNeeds>,
  { source, installation, intervalMs, isRootOffline, sweeper }: Platform,
): Promise<void> {
  const { settings: { id, type, stateDir }, identity } = needs;
  const hash = fingerprint(new TextEncoder().encode(`${source.method} ${installation}`));
  const mark = hash.slice(0, 8); // Gossip tags have little room.
  if (type !== "hyphae") {
    own(needs.memberships.each((it) => {
      it.setTags({ [workloadTag]: mark });
      return { [Symbol.dispose]() {} };
    }));
  }
  contribute(memberStates, own(new ForgottenNodes(host, (tags) => workloadTag in tags)));
  const isWorkload = (tags: Readonly<Record<string, string>>) => tags[workloadTag] === mark;
  if (type !== "sclerotia") {
    own(repeat(host, leftForMs / 5, "forget nodes that left", async () => {
      for (const it of needs.memberships) await forgetLongLeft(it, isWorkload, host.wallTime());
    }));
    return;
  }

  contribute(enrollers, new WorkloadEnroller({ ...needs, host, source, signal }));
  const keeper = new RootKeeper({
    host,
    source,
    identity,
    isRootOffline,
    files: nodePaths(stateDir, id),
    gossipKeys: () =>
      isInTouch([...needs.memberships][0], id) ? [...needs.keys][0]?.keys : undefined,
  });
  contribute(healthSources, () => keeper.health());
  const departures = sweeper(new Roster({ ...needs, host, self: id, isWorkload }));
  own(repeat(host, intervalMs, "forget departed nodes", (it) => departures.sweep(it)));
  own(repeat(host, 3 * intervalMs, "maintain the stored CA", (it) => keeper.check(it)));
  // Loaded now, so that the first workload to join does not wait for the X.509 library.
  await import("../certificates.ts");
}

/**
 * Whether this node's gossip keys are known to be the cluster's: another sclerotium is alive in its
 * member list, or a worker is if there is no other sclerotium.
 */
function isInTouch(membership: Membership | undefined, self: string): boolean {
  const others = membership?.members().filter((it) => it.id !== self) ?? [];
  const sclerotia = others.filter((it) => it.node?.type === "sclerotia");
  return (sclerotia.length > 0 ? sclerotia : others).some((it) => it.state === "alive");
}

/**
 * Runs a task at once and then about every `periodMs`, until disposed of. Consecutive failures are
 * logged once.
 */
function repeat(
  host: Host,
  periodMs: number,
  task: string,
  run: (signal: AbortSignal) => Promise<void>,
): AsyncDisposable {
  const stop = new AbortController();
  const { signal } = stop;
  const running = (async () => {
    for (let isFailing = false; !signal.aborted;) {
      try {
        await run(signal);
        isFailing = false;
      } catch (error) {
        if (!isFailing && !signal.aborted) {
          const fields = { task, reason: textOf(error), ...partsOf(error, "remedy") };
          host.log.warn("An enrolment maintenance task failed; retrying", fields);
        }
        isFailing = true;
      }
      await host.sleep(periodMs * (0.75 + host.random() / 2), signal).catch(() => {});
    }
  })();
  return {
    [Symbol.asyncDispose]() {
      stop.abort(new MycnetError("closed", "the node is stopping"));
      return running;
    },
  };
}
