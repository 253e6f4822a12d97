/**
 * Divides the test files between `deno task test` and `deno task test:all`, and selects the files
 * that `deno task check` type-checks. A new file needs no entry here.
 */
import { isCode, type SourceFile } from "../lint/tree.ts";

/** Every test file is in exactly one of the two sets. */
export interface TestSets {
  /** `deno task test`: needs no root and no system package. */
  readonly quick: readonly string[];
  /** The files that `deno task test:all` adds. */
  readonly slow: readonly string[];
}

/** Tests that sit next to the source they test. */
const unitTest = /^(cli|client|core|plugins|protocols|simulator)\//;

/** A unit test that imports one of these harnesses needs a server, a browser or root. */
const systemHarness =
  /\/harness\/(chromium|consul|dnsmasq|etcd|kube_apiserver|namespaces|nginx|prometheus|serf)\.ts"/;

/** Other files of the quick set: repository checks, some simulations and a multi-process cluster. */
export const quickSample: readonly string[] = [
  "tests/integration/services/failure_test.ts",
  "tests/ci/suites_test.ts",
  "tests/docs/links_test.ts",
  "tests/simulation/queues/jobs_test.ts",
  "tests/simulation/spores/spores_test.ts",
  "tests/simulation/workflows/steps_test.ts",
  "tests/lint/repository_rules_test.ts",
];

/** Unit tests that compute for seconds. They are in the slow set, so CI runs them all the same. */
export const slowUnitTests: readonly string[] = [
  "core/kit/large_values_test.ts",
  "plugins/communication/services/directory/large_records_test.ts",
  "plugins/cluster/membership/swim_test.ts",
  "plugins/data/shards/store/copy/group_scans_test.ts",
  "plugins/data/shards/store/copy/shard_copy_test.ts",
  "plugins/data/shards/store/stored/stored_rows_test.ts",
  "plugins/memory/exchange_test.ts",
  "plugins/memory/replication_test.ts",
  "protocols/link/fuzz_test.ts",
  "protocols/raft/partitions_test.ts",
  "protocols/replication/replication_test.ts",
];

/** The slowest tests, which CI leaves out. Each comment names what CI runs of that component. */
export const extendedTests: readonly string[] = [
  // websocket_test.ts, browser_test.ts and authorize_test.ts
  "tests/integration/gateway/websocket_browser_test.ts",
  "tests/integration/gateway/live_page_test.ts",
  // files_test.ts and the simulation of a page's streams
  "tests/integration/gateway/file_jobs_test.ts",
  // commands_test.ts, bundle_test.ts and tests/conformance/templates_test.ts
  "tests/deployment/package/deno_test.ts",
  "tests/deployment/package/npm_clone_test.ts",
  "tests/deployment/package/npm_test.ts",
  "tests/deployment/package/plugins_test.ts",
  // the unit tests of the manifests and of discovery
  "tests/deployment/kubernetes/cluster_test.ts",
  "tests/deployment/kubernetes/ipv6_test.ts",
  "plugins/discovery/kubernetes_test.ts",
  // tests/simulation/restarts/ and the life simulation
  "tests/integration/restarts/deploy_test.ts",
  "tests/integration/sessions/tickets_test.ts",
  // the life simulation
  "tests/integration/restarts/replacement_test.ts",
  // the other upgrade tests
  "tests/upgrade/accepted_loss_test.ts",
  "tests/upgrade/finalize_test.ts",
  "tests/upgrade/guest_state_test.ts",
  "tests/upgrade/index_pages_test.ts",
  "tests/upgrade/leave_test.ts",
  "tests/upgrade/local_reads_test.ts",
  "tests/upgrade/pipelining_test.ts",
  "tests/upgrade/queues_test.ts",
  "tests/upgrade/raft_disk_test.ts",
  "tests/upgrade/request_ids_test.ts",
  "tests/upgrade/reshard_test.ts",
  "tests/upgrade/shrink_test.ts",
  // the other simulations of their folders, and the life simulation
  "tests/simulation/alerts/healthy_test.ts",
  "tests/simulation/backups/full_disk_test.ts",
  "tests/simulation/backups/random_restores_test.ts",
  "tests/simulation/delivery/return_test.ts",
  "tests/simulation/links/pool_test.ts",
  "tests/simulation/membership/seeds_test.ts",
  "tests/simulation/poison/stored_work_test.ts",
  "tests/simulation/reshard/memory_test.ts",
  "tests/simulation/services/learned_test.ts",
  "tests/simulation/sessions/new_copy_test.ts",
  "tests/simulation/shards/accepted_loss_test.ts",
  "tests/simulation/shards/copy_traffic_test.ts",
  "tests/simulation/tables/schema_pairs_test.ts",
  "tests/simulation/workflows/simulate_workflow_test.ts",
  "tests/simulation/queues/faults_test.ts",
  "tests/simulation/services/three_datacenters_test.ts",
  // templates_test.ts, and tests/simulation/spores/custom_exchange_test.ts
  "tests/conformance/replaced_plugins_test.ts",
  // file_test.ts
  "tests/deployment/compose/cluster_test.ts",
  // docker_systemd_test.ts
  "tests/deployment/docker/two_machines_test.ts",
  // tests/simulation/gateway/
  "tests/upgrade/authorize_test.ts",
  // s3_store_test.ts
  "tests/integration/backups/s3_cluster_test.ts",
  // files_test.ts and tests/simulation/memory/
  "tests/integration/memory/failover_test.ts",
  "tests/integration/memory/sqlite_drill_test.ts",
  // pages_test.ts, vm_flush_test.ts and the simulation of machines
  "tests/integration/memory/vm_errors_test.ts",
  "tests/integration/memory/vm_bridge_test.ts",
  "tests/integration/memory/vm_lifecycle_test.ts",
  "tests/upgrade/guests_test.ts",
  // serf_test.ts
  "tests/interop/serf_survival_test.ts",
  // tests/simulation/poison/, and the kill test of sessions
  "tests/integration/poison/out_of_memory_test.ts",
  // workers_test.ts
  "tests/integration/cli/workers_deploy_test.ts",
  "tests/deployment/package/workers_upgrade_test.ts",
  // demo_test.ts
  "tests/integration/cli/demo_drills_test.ts",
  "tests/integration/cli/demo_interrupt_test.ts",
  // commands_test.ts, which runs each command of the packed package, and bundle_test.ts
  "tests/deployment/package/tutorial_test.ts",
  "tests/deployment/package/readme_test.ts",
  "tests/deployment/package/jsr_test.ts",
  "tests/integration/cli/getting_started_test.ts",
  "tests/integration/cli/dev_test.ts",
  "tests/integration/cli/permissions_test.ts",
  "tests/integration/joining/machines_test.ts",
  // the unit tests of the manifests and of joining, and tests/integration/joining/
  "tests/deployment/kubernetes/manifest_test.ts",
  "tests/deployment/kubernetes/join_test.ts",
  // the kill tests of services, sessions and the journal, and the life simulation
  "tests/integration/admin/failovers_test.ts",
  "tests/integration/coordination/failover_test.ts",
  "tests/integration/delivery/kill_test.ts",
  "tests/integration/queues/kill_test.ts",
  "tests/integration/gateway/chat_test.ts",
  "tests/integration/sessions/local_reads_test.ts",
  // tests/simulation/restarts/, and the stops of tests/simulation/queues/
  "tests/integration/restarts/rolling_test.ts",
  "tests/integration/restarts/schema_deploy_test.ts",
  "tests/integration/queues/stop_test.ts",
  // gossip_test.ts, and the simulations of links and membership
  "tests/integration/links/edge_fleet_test.ts",
  "tests/integration/links/proxy_test.ts",
  "tests/integration/membership/clock_test.ts",
  "tests/integration/membership/partition_test.ts",
  "tests/integration/services/health_test.ts",
  "tests/interop/memberlist_test.ts",
  // the other tests of their folders
  "tests/integration/api/soak_test.ts",
  "tests/integration/backups/full_disk_test.ts",
  "tests/integration/backups/recovery_guide_test.ts",
  "tests/integration/bad_input/sizes_test.ts",
  "tests/integration/bulk/recursive_copy_test.ts",
  "tests/integration/cli/one_machine_test.ts",
  "tests/integration/encryption/databases_test.ts",
  "tests/integration/encryption/encryption_test.ts",
  "tests/integration/encryption/rotation_test.ts",
  "tests/integration/links/fd_exhaustion_test.ts",
  "tests/integration/links/own_address_test.ts",
  "tests/integration/memory/engines_test.ts",
  "tests/integration/memory/vm_test.ts",
  "tests/integration/security/remove_command_test.ts",
  "tests/integration/sessions/backup_test.ts",
  "tests/integration/sessions/full_history_test.ts",
  "tests/integration/transactions/postgres_stalls_test.ts",
  "tests/integration/workflows/following_test.ts",
  "tests/integration/workflows/late_await_test.ts",
  "tests/integration/workflows/storage_test.ts",
  // `deno task costs`, and the type check of every benchmark
  "bench/membership_test.ts",
  "bench/bench_test.ts",
];

/** Whether a test is next to its source, and needs no server, browser or root. */
export function isUnitTest({ path, text }: SourceFile): boolean {
  return unitTest.test(path) && !systemHarness.test(text);
}

/** Whether a file runs in virtual time only, so that a lack of CPU time cannot change its result. */
export function isSimulation(path: string): boolean {
  return path.startsWith("tests/simulation/");
}

/** Simulations make much garbage and have no pauses to avoid, so they collect it less often. */
export const simulationFlags: string = "--v8-flags=" + [
  "--min-semi-space-size=64",
  "--max-semi-space-size=64",
  "--initial-old-space-size=512",
  "--single-threaded-gc",
  "--no-flush-bytecode",
].join();

/** Whether `deno test` treats the file as a test module. */
export function isTestFile(path: string): boolean {
  return /(^|[/_.])test\.(ts|tsx|mts|js|jsx|mjs)$/.test(path);
}

/** Puts each test file into the quick or the slow set. */
export function testSets(files: readonly SourceFile[]): TestSets {
  const quick: string[] = [];
  const slow: string[] = [];
  for (const file of files.filter((it) => isTestFile(it.path))) {
    const isQuickUnitTest = isUnitTest(file) && !slowUnitTests.includes(file.path);
    const isQuick = isQuickUnitTest || quickSample.includes(file.path);
    (isQuick ? quick : slow).push(file.path);
  }
  return { quick, slow };
}

/** Source, examples, benchmarks, this folder's scripts and every test that asserts a type. */
export function typeCheckedFiles(files: readonly SourceFile[]): string[] {
  return files.filter(isCode).filter(({ path, text }) => {
    if (/^(examples|tests\/integration\/api\/types)\//.test(path)) return true;
    if (isTestFile(path)) return /\/\/ @ts-expect-error|\bassertType<|\bsatisfies \w+/.test(text);
    return path.startsWith("tests/ci/") || !path.startsWith("tests/");
  }).map(({ path }) => path);
}
