/**
 * One workflow on this node: its hosted versions, and the shards whose primary this node is.
 *
 * It registers the workflow as an engine of the shard runtime. For each shard that the node leads,
 * it opens a `ShardRuns`, and passes requests to their handlers (requests.ts). It also sums up the
 * shards' health.
 *
 * Health has three kinds of finding:
 *
 * | getter    | means                                                                     |
 * |-----------|---------------------------------------------------------------------------|
 * | `problem` | a shard refuses changes                                                   |
 * | `fault`   | this node's code has newly stopped runs, which stops a rolling restart    |
 * | `warning` | runs cannot go on for another cause, or `report` was called a moment ago  |
 */
import { shardOfKey } from "@mycnet/protocols/replication";
import {
  CallError,
  type HostWorkflowOptions,
  invalidOption,
  markedKeyError,
  MycnetError,
  type SessionCallContext,
  textOf,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { servedMethodsChanged } from "../../../shared/calls/served_methods.ts";
import type { PlacedType } from "../../../shared/shards/placement.ts";
import type { Shards } from "../../shards/contract.ts";
import {
  type EngineShard,
  isQuery,
  type ShardEngine,
  type StagedContext,
} from "../../shards/engines/engine.ts";
import type { Hosting } from "../../shards/hosting/shard_host.ts";
import type { RunMessage } from "../../shared/run_messages.ts";
import { codeVersionOf } from "../client/newer_host.ts";
import { requireShards, sumCounts } from "../requests/connection.ts";
import type { NodeParts, Version, WorkflowContext } from "../run/task.ts";
import { answerCommit } from "../run/transaction.ts";
import { runBundling } from "../state/layouts.ts";
import { isFinished, runLabel } from "../state/records.ts";
import { checkWholeShardKey, rowGroupOf, shardsOf } from "../state/shard_keys.ts";
import { authorizeRuns, type AuthorizingVersion, visibleState } from "./authorization.ts";
import { authorizeMessage, type Call } from "./call.ts";
import { Deliveries, type StageContext } from "./deliveries.ts";
import { documentedMethods, gatewayMethods, retiredFieldsOf } from "./gateway_methods.ts";
import { repairRuns } from "./repair.ts";
import {
  prefetchRun,
  requests,
  requestsNeedingRun,
  scopeOf,
  type ShardCall,
  shardRequests,
} from "./requests.ts";
import { ShardRuns } from "./shard_runs.ts";
import { hasMessages } from "./staged_ids.ts";

/** How long health reports a failed request, in ms. It is sent again within that time. */
const reportMs = 25_000;
const reopenMs = 1000;

/** The dependencies of {@linkcode HostedWorkflow}. */
export interface HostDependencies extends Pick<Call, "policy" | "longPolls"> {
  readonly shards: Shards | undefined;
  readonly parts: NodeParts;
}

/** A shard whose rows could be read. */
interface OpenShard {
  readonly runs: ShardRuns;
  readonly deliveries: Deliveries;
}

/** Hosts a workflow's shards for all its versions. */
export class HostedWorkflow implements WorkflowContext {
  readonly name: string;
  readonly shardCount: number;
  readonly parts: NodeParts;
  readonly versions: Map<number, AuthorizingVersion> = new Map();
  readonly attempts: WorkflowContext["attempts"] = { completed: 0, failed: 0 };
  readonly finished: WorkflowContext["finished"] = { completed: 0, failed: 0, cancelled: 0 };
  readonly hosted: Hosting;
  readonly #dependencies: HostDependencies;
  /** The `allow` option as JSON, for comparison: all versions must have the same. */
  readonly #allow: string | undefined;
  readonly #authorizes: boolean;
  readonly #shards = new Set<ShardRuns>();
  /** Opens a shard, by its number. */
  readonly #openers = new Map<number, () => OpenShard>();
  hasWarnedOfSignals = false;
  failingTask: WorkflowContext["failingTask"];
  /** Orders the deploys of the workflow, so that a shard can move to a host with newer code. */
  #codeVersion = 0;
  #reported: { readonly problem: string; readonly untilMs: number } | undefined;

  /** The caller must `add` a version right after this. @throws as `Sessions.host`. */
  constructor(
    dependencies: HostDependencies,
    definition: WorkflowDefinition,
    { allow, authorize }: HostWorkflowOptions,
  ) {
    const { parts } = dependencies;
    this.#dependencies = dependencies;
    this.name = definition.name;
    this.shardCount = shardsOf(definition);
    this.parts = parts;
    this.#allow = JSON.stringify(allow);
    this.#authorizes = authorize !== undefined;
    this.hosted = this.#registerEngine(allow);
  }

  #registerEngine(allow: HostWorkflowOptions["allow"]): Hosting {
    return requireShards(this.#dependencies.shards).hostEngine(this.#type, {
      start: (shard) => this.#engineOf(shard),
      newWork: ["start", "execute", "signalOrStart", "stage"],
      bundling: runBundling,
      repair: (shard) => repairRuns(this, shard),
      version: () => this.#codeVersion,
      transactions: {
        create: () => null,
        call: (input, context) => this.#answerTransaction(input, context),
      },
    }, { allow, authorize: this.#authorizes ? authorizeRuns(this.versions) : undefined });
  }

  /** @throws `duplicate_handler`; `invalid_argument`. */
  add(version: AuthorizingVersion, { allow }: HostWorkflowOptions): void {
    const number = version.definition.workflow.version;
    if (this.versions.has(number)) {
      throw new MycnetError(
        "duplicate_handler",
        `this node already hosts version ${number} of "${this.name}"`,
      );
    }
    if (JSON.stringify(allow) !== this.#allow) {
      throw invalidOption("node.host", `all versions of "${this.name}" need the same allow`);
    }
    if ((version.authorize !== undefined) !== this.#authorizes) {
      throw invalidOption("node.host", `all versions of "${this.name}" need an authorize, or none`);
    }
    if (shardsOf(version.definition) !== this.shardCount) {
      const message =
        `all versions of "${this.name}" need the same shards: version ${number} has ` +
        `${shardsOf(version.definition)}, and the others have ${this.shardCount}`;
      const remedy = "Give every version the `shards` that the workflow was first hosted with. " +
        "Another number needs a workflow with a new name.";
      throw invalidOption("node.host", message, remedy);
    }
    this.versions.set(number, version);
    this.#versionsChanged();
  }

  remove(version: Version): void {
    this.versions.delete(version.definition.workflow.version);
    this.#versionsChanged();
  }

  /** Shows a failure as the `warning` for `reportMs`. */
  report(problem: string): void {
    this.#reported = { problem, untilMs: this.parts.host.now() + reportMs };
  }

  /** Adds up one group of counts over this node's shards. */
  sum(group: "counts" | "versions"): Record<string, number> {
    return sumCounts<string>([...this.#shards].map((it) => it.store.meta[group]));
  }

  /**
   * Records a graceful stop, so that the next primaries do not blame the interrupted attempts for
   * it.
   */
  noteStop(): void {
    for (const { store } of this.#shards) store.saveMeta({ isStopping: true });
  }

  /** Resolves when the outcomes so far are durable, or cannot be. */
  committed(): Promise<unknown> {
    return Promise.allSettled([...this.#shards].map((it) => it.store.committed()));
  }

  /** Why this node cannot store the changes of runs, if it cannot. */
  get problem(): string | undefined {
    const refusal = this.#shards.values().map((it) => it.store.refusal).find(Boolean);
    if (!refusal) return undefined;
    return `the workflow "${this.name}" cannot store changes: ${textOf(refusal)}`;
  }

  /**
   * Why this node's code newly keeps runs from going on, if it does. That stops a rolling restart.
   */
  get fault(): string | undefined {
    const faults = Array.from(this.#shards, (it) => it.faults);
    const dropped = faults.map((it) => it.droppedVersion).find(Boolean);
    if (dropped !== undefined) return this.#describeMissing(dropped);
    return faults.some((it) => it.hasBlockedRun) ? this.#describeState("blocked") : undefined;
  }

  /** Why runs cannot go on, for a cause other than this node's code. */
  get warning(): string | undefined {
    const missing = Object.keys(this.sum("versions")).find((it) => !this.versions.has(Number(it)));
    if (missing) return this.#describeMissing(Number(missing));
    const state = this.#describeState("stuck") ?? this.#describeState("blocked");
    const { problem, untilMs = 0 } = this.#reported ?? {};
    const reported = this.parts.host.now() < untilMs ? problem : undefined;
    const findings = [state ?? reported, this.#describeFailingTask()];
    return findings.filter((it) => it !== undefined).join("; ") || undefined;
  }

  #describeFailingTask(): string | undefined {
    const { name, failingTask: task } = this;
    if (task === undefined || this.parts.host.now() >= task.untilMs) return undefined;
    return `${task.label} keeps failing in ${runLabel(name, task.id)}, and is being retried; ` +
      "`mycnet workflows show` has its errors";
  }

  #describeMissing(version: number): string {
    return `runs of "${this.name}" need version ${version}, which this node does not host`;
  }

  #describeState(state: "stuck" | "blocked"): string | undefined {
    const { name } = this;
    if (!this.sum("counts")[state]) return undefined;
    return `runs of "${name}" are ${state}; see \`mycnet workflows list ${name} ${state}\``;
  }

  /** The session type, with the methods that gateways offer for the hosted versions. */
  get #type(): PlacedType {
    const definitions = Array.from(this.versions.values(), (it) => it.definition);
    const workflowMethods = gatewayMethods(definitions);
    const type = this.parts.connection.clientOf(this.name).type;
    const session = { ...type.session, shards: this.shardCount };
    const documented = documentedMethods(type, definitions);
    const retiredFields = retiredFieldsOf(definitions);
    return { ...type, session, workflowMethods, documented, retiredFields } as PlacedType;
  }

  #versionsChanged(): void {
    this.#codeVersion = codeVersionOf(Array.from(this.versions.values(), (it) => it.definition));
    this.parts.host.emit(servedMethodsChanged, this.#type);
    for (const it of this.#shards) it.codeChanged();
  }

  /** Answers a call in a transaction: a step's `commit`, or the `stage` of a start or signal. */
  #answerTransaction(
    input: unknown,
    context: StagedContext<unknown>,
  ): unknown {
    if (context.method !== "stage") {
      return answerCommit(this.parts.commitTokens, input as never, context);
    }
    const message = input as RunMessage;
    const { policy } = this.#dependencies;
    authorizeMessage({ policy, caller: context.caller, workflow: this.name }, message);
    const { shardCount } = this;
    const shard = shardOfKey(message.id, shardCount);
    const isStagingKey = context.key.startsWith(`${rowGroupOf(shard, shardCount)}/staged/`) &&
      shardOfKey(context.key, shardCount) === shard;
    if (!isStagingKey) {
      throw new CallError("invalid_argument", "use tx.workflow to start or signal a run");
    }
    const open = this.#openers.get(shard)!;
    return open().deliveries.stage(message, context as StageContext);
  }

  /**
   * Returns a function that opens a shard once. That fails on a damaged disk, so it is also retried
   * in the background.
   */
  #openerOf(shard: EngineShard): () => OpenShard {
    let runs: ShardRuns | undefined;
    let deliveries: Deliveries | undefined;
    const open = (): OpenShard => {
      shard.signal.throwIfAborted();
      runs ??= new ShardRuns(this, shard);
      this.#shards.add(runs);
      deliveries ??= new Deliveries(runs);
      return { runs, deliveries };
    };
    const keepOpening = (): Promise<unknown> =>
      Promise.try(open).catch((error) => {
        if (shard.signal.aborted) return;
        this.report(`the runs of "${this.name}" cannot be read: ${textOf(error)}`);
        this.parts.host.sleep(reopenMs, shard.signal).then(keepOpening, () => {});
      });
    void keepOpening();
    shard.signal.addEventListener("abort", () => this.#shards.delete(runs!));
    return open;
  }

  #engineOf(shard: EngineShard): ShardEngine {
    const open = this.#openerOf(shard);
    this.#openers.set(shard.number, open);
    return {
      call: (method, input, context) => this.#answer(open(), method, input, context),
      prefetch: (method, _input, id) => prefetchRun(open().runs, method, id),
      async stateOf(id) {
        await prefetchRun(open().runs, "result", id);
        return visibleState(open().runs, id);
      },
      isEmpty: () => Object.values(open().runs.store.meta.counts).every((it) => it === 0),
      committed(key) {
        if (!hasMessages({ key })) return;
        try {
          open().deliveries.committed(key);
        } catch {
          // Opening the shard finds the row.
        }
      },
      followedRow(id) {
        const { runs, runs: { store } } = open();
        const hasEnded = async (): Promise<boolean> => {
          const run = runs.find(id);
          if (run === undefined || !isFinished(run)) return false;
          await store.committed();
          return true;
        };
        return { key: store.eventsKey(id), hasEnded };
      },
    };
  }

  /** Waits for the messages that the caller may have committed, and runs the request's handler. */
  async #answer(
    { runs, deliveries }: OpenShard,
    method: string,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> {
    const { policy, longPolls } = this.#dependencies;
    if (!Object.hasOwn(requests, method)) {
      throw new CallError("invalid_argument", `${method} needs a transaction`);
    }
    const { key: id } = context.sessionCall;
    if (shardRequests.includes(method)) checkWholeShardKey(this.name, id, this.shardCount);
    const call = { runs, deliveries, policy, longPolls, context, receipt: context, id };
    const handle = (): unknown => runHandler(call, method, input);
    try {
      const scope = scopeOf(method, id, input);
      const caughtUp = deliveries.beforeRequest(call, scope, requestsNeedingRun.includes(method));
      if (isQuery(method, input)) {
        await caughtUp;
        return await runs.shard.query(`listings of ${this.name}`, context, handle);
      }
      if (caughtUp === undefined) return await handle();
      await caughtUp;
      return await handleUnlessAnswered(call, handle);
    } finally {
      await runs.store.appended();
    }
  }
}

/** Runs a request's handler, unless the shard, the run's id or `authorize` refuses it. */
function runHandler(call: ShardCall, method: string, input: unknown): unknown {
  const { runs, id, context: { sessionCall: { isKeyMarked, permit } } } = call;
  if (runs.store.refusal !== undefined) throw runs.store.refusal;
  // An id that has lost its byte order mark may reach an existing run, but must create none.
  if (isKeyMarked && !runs.find(id)) throw markedKeyError();
  // A `permit` is the decision of `authorize` on a gateway's call, for one state of the run. If
  // the run has changed since, `authorize` decides again, and this function starts over.
  const state = permit && visibleState(runs, id);
  if (permit?.covers(state) === false) {
    const startOver = (): unknown => runHandler(call, method, input);
    return permit.renew(state).then(() => handleUnlessAnswered(call, startOver));
  }
  if (permit?.refusal !== undefined) throw permit.refusal.error;
  return requests[method as keyof typeof requests](call, input as never);
}

/** Follows a wait, during which a retry of the call may have run. Its stored result then counts. */
function handleUnlessAnswered({ runs, context }: Call, handle: () => unknown): Promise<unknown> {
  return runs.shard.load([], context, handle);
}
