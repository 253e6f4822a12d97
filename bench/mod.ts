/**
 * The benches, one after another: the figures of docs/measured.md.
 *
 *     deno task bench [--seconds 3] [--json] …
 *
 * Each is a file of its own and runs alone as well; their options are those of
 * lib/options.ts, and each reads the ones that mean something to it. Some run only
 * alone: hundred_nodes.ts, starved_cluster.ts, memory_limit.ts, large_cluster.ts, mixed.ts,
 * conduit.ts, replicated_sqlite.ts, fleet.ts, round_trip.ts,
 * failover.ts, history.ts, presence.ts, mixed_counts.ts and message_counts.ts, which take many minutes,
 * the soak, which lasts an hour (`deno task soak`), what tracing costs
 * (tracing.ts), which is ours beside ours, vm.ts, which takes root and QEMU, and
 * pod_start.ts, which takes root and kube-apiserver.
 */
import { benchAffinity } from "./affinity.ts";
import { benchBackups } from "./backups.ts";
import { benchReshard } from "./reshard.ts";
import { benchClientStart } from "./client_start.ts";
import { benchQueueBulk } from "./queue_bulk.ts";
import { benchQueues } from "./queues.ts";
import { benchBalancedCalls } from "./balanced_calls.ts";
import { benchBalancing } from "./balancing.ts";
import { benchBaseline } from "./baseline.ts";
import { benchBroadcast } from "./broadcast.ts";
import { benchBulk } from "./bulk.ts";
import { benchCalls } from "./calls.ts";
import { benchCoordination } from "./coordination.ts";
import { benchDashboard } from "./dashboard.ts";
import { benchBalancerOverhead } from "./balancer_overhead.ts";
import { benchDiscovery } from "./discovery.ts";
import { benchFalsePositives } from "./false_positives.ts";
import { benchGateway } from "./gateway.ts";
import { benchOpenPages } from "./open_pages.ts";
import { benchHandshakes } from "./handshakes.ts";
import { benchIndexes } from "./indexes.ts";
import { benchInstalled } from "./installed.ts";
import { benchJoin } from "./join.ts";
import { benchJournal } from "./journal.ts";
import { benchMembership } from "./membership.ts";
import { benchMembershipLive } from "./membership_live.ts";
import { benchMemory } from "./memory.ts";
import { benchOneWay } from "./oneway.ts";
import { benchOverload } from "./overload.ts";
import { benchComparison } from "./comparison.ts";
import { benchPolicy } from "./policy.ts";
import { benchPriorities } from "./priorities.ts";
import { benchReleaseRates } from "./release_rates.ts";
import { benchRemoval } from "./removal.ts";
import { benchReplication } from "./replication.ts";
import { benchRoutingRules } from "./routing_rules.ts";
import { benchTopics } from "./topics.ts";
import { runBenches } from "./lib/run.ts";
import { benchScaling } from "./scaling.ts";
import { benchSessionKeys } from "./session_keys.ts";
import { benchSessionMemory } from "./session_memory.ts";
import { benchSessionTypes } from "./session_types.ts";
import { benchSessions } from "./sessions.ts";
import { benchShardCopy } from "./shard_copy.ts";
import { benchUnresponsiveServer } from "./unresponsive_server.ts";
import { benchSpores } from "./spores.ts";
import { benchSporesLive } from "./spores_live.ts";
import { benchStart } from "./start.ts";
import { benchWorkflows } from "./workflows.ts";

if (import.meta.main) {
  await runBenches([
    benchInstalled,
    benchStart,
    benchClientStart,
    benchReleaseRates,
    benchDiscovery,
    benchHandshakes,
    benchJoin,
    benchRemoval,
    benchJournal,
    benchCoordination,
    benchSessions,
    benchSessionMemory,
    benchSessionKeys,
    benchIndexes,
    benchShardCopy,
    benchSessionTypes,
    benchBackups,
    benchReshard,
    benchQueues,
    benchQueueBulk,
    benchWorkflows,
    benchScaling,
    benchMemory,
    benchBaseline,
    benchCalls,
    benchComparison,
    benchGateway,
    benchOpenPages,
    benchBroadcast,
    benchTopics,
    benchDashboard,
    benchOneWay,
    benchBulk,
    benchReplication,
    benchPriorities,
    benchBalancerOverhead,
    benchBalancing,
    benchBalancedCalls,
    benchAffinity,
    benchRoutingRules,
    benchPolicy,
    benchUnresponsiveServer,
    benchOverload,
    benchMembership,
    benchFalsePositives,
    benchSpores,
    benchSporesLive,
    benchMembershipLive,
  ]);
}
