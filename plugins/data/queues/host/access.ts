/**
 * Checks the requests to a queue against the cluster's policy.
 *
 * A request is translated into the _questions_ that the policy must all allow, such as "may the
 * caller call `cancel` with this key?". A job's id is its key in a rule. Only a _confined_ node,
 * one that the policy limits to listed names, has rules with keys.
 */
import type { Principal } from "@mycnet/protocols/identity";
import { type PolicyQuestion, questionsOf } from "@mycnet/protocols/policy";
import { CallError, type Policy } from "../../../../core/mod.ts";
import type { JobBatch, NewJob } from "../../shared/jobs.ts";
import type { OutcomeRequest } from "../../shared/watched_jobs.ts";
import { isFinished, type Job } from "../state/jobs.ts";
import { noSettings } from "../state/queue.ts";
import { operationOf, type RefusedPart } from "../requests/wire.ts";

/** The requests that bring the adder's settings along. */
const addingRequests: readonly string[] = ["add", "deliver", "stage"];

const remedies: Readonly<Record<string, string>> = {
  call: "Add the caller to the queue's entry in plugins.policy.callers of the full nodes. A " +
    "confined node also needs `call` in their plugins.policy.allow.",
  host: "Allow it with `host` in plugins.policy.allow of the full nodes.",
  work: "Running and managing a queue's jobs needs `work` for its name in plugins.policy.allow " +
    "of the full nodes. Or use `mycnet queues`.",
  read: 'Use `mycnet queues list`, or give a worker read: ["sessions"] in plugins.policy.allow.',
};

/** One caller's access to one queue. */
export class QueueAccess {
  readonly #policy: Policy;
  readonly #caller: Principal;
  readonly #queue: string;
  readonly #findJob: (id: string) => Job | undefined;

  constructor(
    policy: Policy,
    caller: Principal,
    queue: string,
    findJob: (id: string) => Job | undefined,
  ) {
    this.#policy = policy;
    this.#caller = caller;
    this.#queue = queue;
    this.#findJob = findJob;
  }

  get mayWork(): boolean {
    return this.#refusal(["work", this.#queue, {}]) === undefined;
  }

  get maySeeStatus(): boolean {
    return this.#questions("status").every((it) => this.#refusal(it) === undefined);
  }

  /**
   * Drops the queue settings that a confined node sends with its jobs. It may not configure the
   * queue.
   */
  permittedInput<Input>(request: string, input: Input): Input {
    if (!addingRequests.includes(request) || !this.#policy.isConfined(this.#caller)) return input;
    return { ...input, settings: noSettings };
  }

  /** @throws `permission_denied`. If the request has parts, `details` names the refused one. */
  authorize(request: string, input: unknown): void {
    if (request === "sync") return this.#requireAllowed([["work", this.#queue, {}]]);
    const method = operationOf(request, input);
    // Only a confined node's rules have keys, so others need no check for each job.
    const hasKeys = this.#policy.isConfined(this.#caller);
    if (request === "outcomes") {
      // Each watched job was checked when it was added.
      const { type } = input as OutcomeRequest;
      return this.#requireAllowed([...this.#questions(method, null), ["host", type, {}]]);
    }
    if (hasKeys) this.#authorizeParts(request, input);
    const key = typeof input === "string" ? input : null;
    this.#requireAllowed(this.#questions(method, key));
  }

  /** Checks each job or id of a request that has several, by its own key. */
  #authorizeParts(request: string, input: unknown): void {
    if (request === "wait") {
      for (const id of (input as { ids: string[] }).ids) {
        this.#requireAllowed(this.#questions("result", id), { id });
      }
    } else if (request === "add") {
      for (const [group, jobs] of (input as { groups: NewJob[][] }).groups.entries()) {
        for (const job of jobs) this.#requireAllowed(this.#questionsOfJob(job), { group });
      }
    } else if (request === "deliver" || request === "stage") {
      for (const job of (input as JobBatch).jobs) this.#requireAllowed(this.#questionsOfJob(job));
    } else if (request === "submit") this.#requireAllowed(this.#questionsOfJob(input as NewJob));
  }

  /** To replace a job is to cancel it, and to watch one is to learn its result. */
  #questionsOfJob(job: NewJob): PolicyQuestion[] {
    const { id, replace, watch } = job;
    const questions = this.#questions("add", id);
    if (replace || this.#takesOver(job)) questions.push(...this.#questions("cancel", id));
    if (watch) questions.push(...this.#questions("result", id), ["host", watch.watcher.type, {}]);
    return questions;
  }

  /**
   * True if a watch takes over an unfinished job that its workflow does not watch yet. That counts
   * as a cancel, since it may stop the job, and it ends any earlier watch.
   */
  #takesOver({ id, randomId, watch }: NewJob): boolean {
    const wanted = id ?? randomId;
    if (watch === undefined || wanted === undefined) return false;
    const known = this.#findJob(wanted);
    return known !== undefined && !isFinished(known) && known.watcher?.type !== watch.watcher.type;
  }

  #questions(method: string, key?: string | null): PolicyQuestion[] {
    return questionsOf({ kind: "queue", name: this.#queue, method, key });
  }

  #requireAllowed(questions: readonly PolicyQuestion[], details?: RefusedPart): void {
    for (const question of questions) {
      const reason = this.#refusal(question);
      if (reason === undefined) continue;
      const [act, what] = question;
      this.#policy.refused(this.#caller, act, what, reason);
      throw new CallError("permission_denied", reason, { remedy: remedies[act], details });
    }
  }

  /**
   * Full nodes are never refused. Otherwise the answer would depend on which of them is the
   * primary.
   */
  #refusal(question: PolicyQuestion): string | undefined {
    if (this.#caller.type === "sclerotia") return undefined;
    return this.#policy.refusal(this.#caller, ...question);
  }
}
