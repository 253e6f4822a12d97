/**
 * The messages between a transaction's coordinator and a shard's primary.
 *
 * A transaction's calls to one shard are sent one at a time, each with a header in
 * `SessionCall.transaction`. The steps of the commit are calls of one more method of the session
 * type, so its routing, retries and access rules apply to them too.
 */
import { isTransactionId, maxShardXidLength } from "@mycnet/protocols/transactions";
import { z } from "zod";
import {
  CallError,
  controlMethod,
  partsOf,
  type ServiceDefinition,
  type SessionDefinition,
  type ShardPrimary,
  transactionLimits,
} from "../../../../core/mod.ts";

export { controlMethod };

/** The maximum number of transactions in one shard, including the decisions that it holds. */
export const maxBranches = 4096;

/** `<id> <leftMs> <number> <previous> <succeeded>`, and optionally a term id. */
const headerPattern = /^(\S+) (\d{1,9}) (\d{1,9}) (\d{1,9}) (\d{1,9})(?: (\w+\.\d+))?$/;
/** See `Control`. */
const controlInput = z.tuple([
  z.enum(["prepare", "commit", "abort", "move", "decide", "forget", "await"]),
  z.string().max(maxShardXidLength),
  z.array(z.string().max(300)).max(maxBranches).optional(),
]);

/**
 * The input of a control call: `[verb, argument, names]`.
 * - `prepare`, `commit`: the argument is the branch's xid.
 * - `decide`: the same, and `names` has the other participants.
 * - `abort`: has no arguments.
 * - `forget`: `names` has the ids of decisions that are no longer needed.
 * - `await`: `names` has rows of the outbox. It is answered when they are delivered.
 * - `move`: the argument is the version of the type that a call needs.
 */
export type Control = z.infer<typeof controlInput>;

/**
 * The answer to a control call. In place of true, `prepare` and `decide` return the rows that the
 * branch adds to the outbox, if it has any and the call has {@linkcode awaitsDelivery}.
 */
export type ControlAnswer = boolean | readonly string[];

/** The key of the metadata with which a coordinator says that it can send `await`. */
export const awaitsDelivery = "tx.await";

/** The coordinator's view of a branch, which the primary compares with its own. */
export interface CallHeader {
  /** The attempt's id. */
  readonly id: string;
  /** The time until the transaction's deadline, in ms. */
  readonly leftMs: number;
  /** This call's number within the branch, from 1. */
  readonly number: number;
  /** The number of the last call that may have run, or 0. */
  readonly previous: number;
  /** How many calls have succeeded. */
  readonly succeeded: number;
  /** The only term in which the branch may start. Without one, its start is marked in the log. */
  readonly term?: string | undefined;
}

/** Returns the id of a primary's term, as `<lineage>.<epoch>`. */
export function termId({ lineage = 0, epoch }: Pick<ShardPrimary, "epoch" | "lineage">): string {
  return `${lineage.toString(36)}.${epoch}`;
}

/** Returns the id of the shard's history in a term. */
export function lineageOf(term: string): string {
  return term.slice(0, term.indexOf("."));
}

export function formatHeader(header: CallHeader): string {
  const { id, leftMs, number, previous, succeeded, term } = header;
  return `${id} ${Math.ceil(leftMs)} ${number} ${previous} ${succeeded}${term ? ` ${term}` : ""}`;
}

/** Parses a header. @throws `invalid_argument`. */
export function parseHeader(text: string | undefined): CallHeader {
  const fields = headerPattern.exec(text ?? "")?.slice(1) ?? [];
  const [id = "", leftMs, number, previous, succeeded, term] = fields;
  if (isTransactionId(id) && +leftMs <= transactionLimits.timeoutMs) {
    return {
      id,
      leftMs: +leftMs,
      number: +number,
      previous: +previous,
      succeeded: +succeeded,
      term,
    };
  }
  throw new CallError("invalid_argument", "the call has no valid transaction header");
}

/** Returns a session type's service with the control method added. */
export function withControlMethod(definition: SessionDefinition): ServiceDefinition {
  const control = { input: controlInput, output: z.union([z.boolean(), z.array(z.string())]) };
  return { ...definition, methods: { ...definition.methods, [controlMethod]: control } };
}

/** Returns the name under which a shard takes part in transactions. */
export function participantName(type: string, shard: number): string {
  return `session/${type}/${shard}`;
}

/** Returns the error that makes the coordinator abort the attempt and run the body again. */
export function branchLost(why: string): CallError {
  return new CallError("conflict", `the transaction has lost its locks: ${why}`, {
    details: { branchLost: true },
  });
}

/** Checks whether an error came from {@linkcode branchLost}. */
export function isBranchLost(error: unknown): boolean {
  return partsOf(partsOf(error, "details").details, "branchLost").branchLost === true;
}

/** Returns the error that makes the coordinator start the branch again in the primary's term. */
export function wrongTerm(term: string): CallError {
  return new CallError("conflict", "the shard has another primary than the transaction expected", {
    details: { branchLost: true, term },
  });
}

/** Returns the primary's term if an error came from {@linkcode wrongTerm}. */
export function termOf(error: unknown): string | undefined {
  const { term } = partsOf(partsOf(error, "details").details, "term");
  return isBranchLost(error) && typeof term === "string" ? term : undefined;
}

/** Returns the error of a shard that could not store a decision, and has aborted the branch. */
export function decisionRefused({ code, message, remedy }: CallError): CallError {
  return new CallError(code, message, { remedy, details: { decisionRefused: true } });
}

/** Checks whether the error of a `decide` call proves that the transaction cannot commit. */
export function isAborted(error: unknown): boolean {
  const parts = partsOf(error, "details", "mayHaveRun", "method", "cause");
  if (isBranchLost(error) || partsOf(parts.details, "decisionRefused").decisionRefused) return true;
  // An error of client middleware has a cause or another method, and says nothing about the call.
  return parts.mayHaveRun === false && parts.method === controlMethod && parts.cause === undefined;
}

/** @throws `invalid_argument` if the type keeps its sessions in memory only. */
export function checkDurable({ name, session }: SessionDefinition): void {
  if (session.durability !== "memory") return;
  const message = `${name} has durability "memory", so it cannot take part in transactions`;
  throw new CallError("invalid_argument", message, {
    remedy: 'Use durability "disk": prepared work must survive a restart.',
  });
}
