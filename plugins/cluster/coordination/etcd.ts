/**
 * The `etcd-coordination` plugin, which uses an external etcd cluster for consensus.
 *
 * `"raft": false, "etcd-coordination": { "endpoints": ["http://10.0.0.5:2379"] }`
 *
 * A table is the prefix `<prefix><cluster>/coordination/<table>/`, and a record is a key under it.
 * Both names are percent-encoded. Transactions and leases are etcd's own, and so are revisions until
 * a restore raises them (etcd/revisions.ts). etcd does not deduplicate transactions, so one whose
 * response was lost is not retried: it fails with an unknown outcome.
 *
 * Such a transaction may still commit later, and a lock record written after its deletion would
 * last as long as the lease. So a write that is bound to the lease is conditional on the revision
 * of the lease's guard key. After a lost response, the guard is rewritten before any other write.
 */
import { type Transaction, transactionFault } from "@mycnet/protocols/coordination";
import { z } from "zod";
import {
  adminRoutes,
  anySignal,
  codeOf,
  type CommitResult,
  type Coordination,
  coordination,
  type CoordinationOptions,
  type CoordinationStatus,
  definePlugin,
  duration,
  forEachConcurrently,
  hasTrait,
  healthSources,
  type Host,
  type Lease,
  live,
  MycnetError,
  orAborted,
  parseDuration,
  type Plugin,
  requiredDuration,
  settings,
  type TableChange,
  type TableChanges,
  type TableComparison,
  type TableQuery,
  type TableRange,
  type TableView,
  withTimeout,
} from "../../../core/mod.ts";
import { clockChecks, ClusterClock } from "../../shared/node/cluster_clock.ts";
import { type ExpiryClock, readUnexpired } from "./expired_keys.ts";
import { sweepExpiredKeys } from "./expiry_sweeper.ts";
import { LocalLease } from "./lease.ts";
import { coordinationRoutes } from "./routes.ts";
import { servedStoreEngines } from "../../shared/stores/served_engines.ts";
import {
  connectEtcd,
  type EtcdClient,
  etcdFields,
  etcdPermissions,
  etcdPrefix,
  etcdRemoteFields,
  toEtcd,
} from "../../shared/etcd/client.ts";
import { encodeFormat, formatRecord } from "../../shared/node/cluster_format.ts";
import { isFinal, isNoSpace } from "../../shared/etcd/errors.ts";
import { operationsOf } from "./etcd/branches.ts";
import { Compactor, SpaceMonitor } from "./etcd/maintenance.ts";
import { EtcdMonitor } from "./etcd/monitor.ts";
import { EtcdRevisions, raiseDelay, raisesTable } from "./etcd/revisions.ts";
import { EtcdTables } from "./etcd/tables.ts";
import { EtcdWatches } from "./etcd/watches.ts";

/** The default timeout of an operation, including retries, in ms. */
const defaultTimeoutMs = 10_000;

/** Provides coordination through an external etcd cluster. */
const plugin: Plugin<Coordination> = definePlugin({
  name: "etcd-coordination",
  summary: "Uses an external etcd cluster for consensus instead of the built-in Raft group.",
  provides: coordination,
  needs: { settings, clocks: live(clockChecks) },
  config: z.strictObject({
    ...etcdFields,
    ttl: duration("10s", { minMs: 2000, maxMs: 3_600_000 })
      .describe(
        "Session TTL: the locks and other leases of a crashed node are released after this time.",
      ),
    compaction: requiredDuration({ minMs: 60_000, maxMs: 7 * 86_400_000 }).optional()
      .describe(
        "Compacts etcd history older than this. Affects every client of that etcd cluster. " +
          "Default: off.",
      ),
  }).meta({ "x-remote": etcdRemoteFields }),
  permissions: etcdPermissions,
  async setup(scope) {
    const { id, config, host, needs: { settings: { cluster, baseDir } }, own, contribute } = scope;
    const client = await connectEtcd(scope, baseDir);
    const prefix = `${config.prefix}${cluster}/coordination/`;
    const space = own(new SpaceMonitor(host, client));
    contribute(healthSources, space.health);
    if (config.compaction !== undefined) {
      own(new Compactor(host, client, prefix, config.compaction));
    }
    const tables = new EtcdTables(client, prefix);
    const monitor = own(new EtcdMonitor(host, tables, raisesTable));
    contribute(healthSources, () => monitor.health());
    const clock = new ClusterClock(host, scope.needs.clocks);
    const ttlMs = config.ttl;
    const engine = own(
      new EtcdCoordination({ id, host, clock, client, tables, monitor, space, prefix, ttlMs }),
    );
    contribute(adminRoutes, coordinationRoutes(scope, engine));
    contribute(servedStoreEngines, { tier: "primary", engine, signal: scope.signal });
    const { id: owner, type } = scope.needs.settings;
    if (type !== "hyphae") own(sweepExpiredKeys({ host, engine, owner }, clock));
    return engine;
  },
});
export default plugin;

interface Setup {
  readonly id: string;
  readonly host: Host;
  readonly clock: ExpiryClock;
  readonly client: EtcdClient;
  readonly tables: EtcdTables;
  readonly monitor: EtcdMonitor;
  readonly space: SpaceMonitor;
  readonly prefix: string;
  readonly ttlMs: number;
}

type Write = Transaction["then"][number];

/** An etcd lease with its guard key. */
class EtcdLease extends LocalLease {
  /** The last known revision of the guard key, or 0 if the key does not exist yet. */
  guardRevision = 0;
  /**
   * The number of guarded transactions without a response, and the number of those already fenced.
   */
  unanswered = 0;
  fenced = 0;

  constructor(host: Host, ttlMs: number, sentMs: number, readonly id: string) {
    super(host, ttlMs, sentMs);
  }
}

/** Implements coordination on an external etcd cluster. */
class EtcdCoordination implements Coordination, AsyncDisposable {
  readonly id: string;
  readonly #setup: Setup;
  readonly #tables: EtcdTables;
  readonly #revisions: EtcdRevisions;
  readonly #watches: EtcdWatches;
  readonly #closing = new AbortController();
  #lease: Promise<EtcdLease> | undefined;
  #holding: Promise<void> | undefined;
  #isFormatChecked = false;

  constructor(setup: Setup) {
    this.id = setup.id;
    this.#setup = setup;
    const { host, tables, monitor } = setup;
    this.#tables = tables;
    const { signal } = this.#closing;
    this.#revisions = new EtcdRevisions(host, tables, monitor, signal);
    this.#watches = new EtcdWatches(host, tables, this.#revisions, monitor, signal);
  }

  async commit(transaction: Transaction, options: CoordinationOptions = {}): Promise<CommitResult> {
    const fault = transactionFault(transaction);
    if (fault !== undefined) throw new MycnetError("invalid_argument", fault);
    const { if: compared = [], then, else: other = [] } = transaction;
    return await this.#within(options, async (signal) => {
      const lease = await orAborted(this.#currentLease(), signal);
      const operationOf = ({ table, key, value, bound }: Write): object => {
        const name = toEtcd(this.#tables.keyOf(table, key));
        if (value === undefined) return { request_delete_range: { key: name } };
        const put = { key: name, value: value.toBase64(), ...bound && { lease: lease.id } };
        return { request_put: put };
      };
      const isGuarded = [...then, ...other].some((it) => it.bound);
      const limits = { comparisons: compared.length, isGuarded };
      const request = {
        compare: await Promise.all(compared.map((it) => this.#comparisonOf(it, signal))),
        success: operationsOf(then, operationOf, limits),
        failure: operationsOf(other, operationOf, limits),
      };
      await this.#finalizeIfNew(signal);
      await this.#fenceUnanswered(lease, signal);
      const { header, succeeded = false } = isGuarded
        ? await this.#guarded(request, lease, signal)
        : await this.#unguarded(request, signal);
      const revision = Number(header.revision);
      return { held: succeeded, revision: await this.#revisions.fromEtcd(revision, signal), lease };
    });
  }

  async raiseRevision(floor: number, options?: CoordinationOptions): Promise<void> {
    await this.commit({
      then: [{ table: raisesTable, key: `${floor}`, value: new Uint8Array() }],
    }, options);
    // Uses up the revisions until the raise takes effect.
    const then = [{ table: `${raisesTable}.filler`, key: "filler", value: new Uint8Array() }];
    await forEachConcurrently(Array(raiseDelay).keys(), 16, () => this.commit({ then }, options));
  }

  async lease(options: CoordinationOptions = {}): Promise<Lease> {
    return await this.#within(options, (signal) => orAborted(this.#currentLease(), signal));
  }

  async read(table: string, options: CoordinationOptions & TableQuery = {}): Promise<TableView> {
    return await this.#within(options, async (signal) => {
      if (table === formatRecord.table) await this.#finalizeIfNew(signal);
      const read = (name: string, query: TableQuery) => this.#tables.read(name, query, signal);
      const view = await readUnexpired(read, this.#setup.clock, table, options);
      return await this.#revisions.convert(view, signal);
    });
  }

  readTables(
    prefixes: readonly string[],
    onPinned: () => void,
    options: CoordinationOptions = {},
  ): Promise<TableView> {
    return this.#within(options, async (signal) => {
      const view = await this.#tables.readAll(prefixes, onPinned, signal);
      return await this.#revisions.convert(view, signal);
    });
  }

  readChanges(
    table: string,
    from: number,
    options: CoordinationOptions = {},
  ): Promise<TableChange[] | undefined> {
    return this.#within(options, async (signal) => {
      const start = await this.#revisions.toEtcd(from, signal);
      const changes = await this.#tables.history(table, start, signal);
      return changes && await Promise.all(changes.map((it) => this.#revisions.convert(it, signal)));
    });
  }

  watch(table: string, signal: AbortSignal, range: TableRange = {}): AsyncIterable<TableChanges> {
    return this.#watches.watch(table, range, signal);
  }

  async status(options: CoordinationOptions = {}): Promise<CoordinationStatus> {
    const { client } = this.#setup;
    return await this.#within(options, async (signal) => {
      const { header, members = [] } = await client.call("cluster/member/list", {}, signal);
      const { leader, raftTerm = header.raft_term } = await client
        .call("maintenance/status", {}, signal).catch((error) => {
          if (codeOf(error) !== "permission_denied") throw error;
          return {}; // Some versions of etcd reveal the leader only to root.
        });
      type Row = { ID: string; name: string; isLearner?: boolean };
      const named = (rows: Row[]) => rows.map((it) => it.name);
      const voters = members.filter((it: Row) => !it.isLearner);
      const ids = await client.answering(signal);
      // Only endpoints can be probed, and an unresponsive endpoint may not be a voter.
      const alive = Math.max(
        voters.filter((it: Row) => ids.includes(it.ID)).length,
        voters.length - ids.filter((it) => it === undefined).length,
      );
      return {
        leader: members.find((it: Row) => it.ID === leader)?.name,
        voters: named(voters),
        learners: named(members.filter((it: Row) => it.isLearner)),
        spare: alive - (voters.length >> 1) - 1,
        term: Number(raftTerm),
      };
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort(new MycnetError("closed", "this node is stopping"));
    // End the lease locally before etcd can grant its locks to other nodes.
    await this.#lease?.then((it) => it.end("this node is stopping"), () => {});
    await this.#holding;
  }

  async #comparisonOf(
    { table, key, revision }: TableComparison,
    signal: AbortSignal,
  ): Promise<object> {
    const name = this.#tables.keyOf(table, key ?? "");
    if (key === undefined) return { ...etcdPrefix(name), target: "CREATE", create_revision: "0" };
    const own = await this.#revisions.toEtcd(revision, signal);
    return { key: toEtcd(name), target: "MOD", mod_revision: `${own}` };
  }

  /** A cluster that has stored nothing in etcd is new, and starts finalized. */
  async #finalizeIfNew(signal: AbortSignal): Promise<void> {
    if (this.#isFormatChecked) return;
    const { client, prefix } = this.#setup;
    const key = toEtcd(this.#tables.keyOf(formatRecord.table, formatRecord.key));
    await client.call("kv/txn", {
      compare: [{ ...etcdPrefix(prefix), target: "CREATE", create_revision: "0" }],
      success: [{ request_put: { key, value: encodeFormat().toBase64() } }],
    }, signal).catch((error) => {
      // A full or restricted etcd may still take the request that follows.
      if (!isNoSpace(error) && codeOf(error) !== "permission_denied") throw error;
    });
    this.#isFormatChecked = true;
  }

  /** Commits a transaction that binds no key to a lease. */
  async #unguarded(
    request: { compare: object[]; success: { request_delete_range?: object }[] },
    signal: AbortSignal,
  ) {
    const { client, space } = this.#setup;
    try {
      return await client.call("kv/txn", request, signal);
    } catch (error) {
      const { compare, success } = request;
      const deletion = compare.length === 0 && success.length === 1 &&
        success[0]!.request_delete_range;
      if (!deletion || !isNoSpace(error)) throw error;
      // A full etcd may refuse every transaction, but not a plain delete: locks can be released.
      space.note(error);
      return { ...await client.call("kv/deleterange", deletion, signal), succeeded: true };
    }
  }

  /**
   * Rewrites the guard key, so that no guarded transaction with a lost response can commit later.
   */
  async #fenceUnanswered(lease: EtcdLease, signal: AbortSignal): Promise<void> {
    const { id, unanswered } = lease;
    if (lease.fenced === unanswered) return;
    await this.#setup.client.call("kv/put", { key: this.#guardOf(lease), lease: id }, signal);
    lease.fenced = Math.max(lease.fenced, unanswered);
  }

  /** Commits a transaction on condition that the lease's guard key is unchanged. */
  async #guarded(
    request: { compare: object[]; success: object[] },
    lease: EtcdLease,
    signal: AbortSignal,
  ) {
    const key = this.#guardOf(lease);
    // The first try is flat, since etcd 3.4 checks no roles within a nested transaction.
    for (let isFlat = true;; isFlat = false) {
      const guard = { key, target: "MOD", mod_revision: `${lease.guardRevision}` };
      const { header, succeeded, responses: [response] = [] } = await this.#setup.client.call(
        "kv/txn",
        {
          compare: isFlat ? [guard, ...request.compare] : [guard],
          success: isFlat ? request.success : [{ request_txn: request }],
          failure: [{ request_range: { key } }],
        },
        signal,
      ).catch((error) => {
        if (!isFinal(error)) lease.unanswered++;
        throw error;
      });
      if (succeeded) return { header, succeeded: isFlat || response.response_txn.succeeded };
      lease.guardRevision = Number(response.response_range.kvs?.[0].mod_revision ?? 0);
    }
  }

  #guardOf({ id }: EtcdLease): string {
    return toEtcd(this.#tables.keyOf("guards", id));
  }

  /** Returns the current lease, acquiring one if necessary. */
  #currentLease(): Promise<EtcdLease> {
    if (this.#lease !== undefined) return this.#lease;
    const { client, host, ttlMs } = this.#setup;
    const opened = Promise.withResolvers<EtcdLease>();
    let lease: EtcdLease | undefined;
    const use = (id: string, askedMs: number) => {
      lease = new EtcdLease(host, ttlMs, askedMs, id);
      opened.resolve(lease);
      return Promise.resolve();
    };
    this.#lease = opened.promise;
    this.#holding = client.hold(ttlMs, use, this.#closing.signal, (it) => lease?.renewed(it))
      .catch((error) => {
        this.#lease = undefined;
        opened.reject(error);
        lease?.end("etcd ended it, or could not be reached in time");
      });
    return this.#lease;
  }

  /** Runs `work` with the caller's timeout and signal. Connection failures become `no_quorum`. */
  async #within<T>(
    { timeout = defaultTimeoutMs, signal }: CoordinationOptions,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { host } = this.#setup;
    const ms = parseDuration(timeout, "timeout");
    const over = new AbortController();
    const closing = this.#closing.signal;
    const ends = anySignal(over.signal, closing, signal);
    try {
      return await withTimeout({ host, ms, what: "etcd", signal: ends }, work);
    } catch (error) {
      ends.throwIfAborted();
      this.#setup.space.note(error);
      if (!hasTrait(error, "silent", "unavailable", "link_lost")) {
        throw error;
      }
      const { message } = error as Error;
      throw new MycnetError("no_quorum", `etcd request failed: ${message}`, { cause: error });
    } finally {
      over.abort();
    }
  }
}
