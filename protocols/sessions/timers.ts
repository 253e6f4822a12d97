/** A session's durable timers, and the tuples as which they are stored and sent. */

/** A durable timer. It is encoded as a {@linkcode TimerTuple}. */
export interface StoredTimer {
  /** Its name, which is unique within its session. */
  readonly name: string;
  /** The wall-clock time at which it fires. */
  readonly due: number;
  /** The method that it calls. */
  readonly method: string;
  /** The encoded input of that call. */
  readonly input: Uint8Array;
  /** The number of its failed attempts. */
  readonly failures: number;
  /** Set if it repeats or has a limit on attempts. */
  readonly policy?: TimerPolicy | undefined;
  /** The code that set it. If the property exists, it is encoded even when it is undefined. */
  readonly origin?: TimerOrigin | undefined;
  /** Set if its host may have crashed while it ran. */
  readonly losses?: TimerLossCount | undefined;
}

/** How a timer repeats, and how often it is tried. */
export interface TimerPolicy {
  /** Its period in ms, or 0 if it does not repeat. */
  readonly everyMs: number;
  /** Its first due time. */
  readonly start: number;
  /** Its limit on attempts, or 0 for none. */
  readonly attempts: number;
}

/** The code that set a timer. */
export interface TimerOrigin {
  /** The `version` of the session type. */
  readonly version: number;
  /** How many fields of the input that version strips. */
  readonly strippedFields: number;
  /** The fields that it declares. Absent if release 9 has stored the timer. */
  readonly sentFields?: string | undefined;
}

/** The crashes of a timer's hosts. */
export interface TimerLossCount {
  /** How many times in a row its host crashed while it ran. */
  readonly count: number;
  /** The due time of the run. The count is valid only while this equals the timer's. */
  readonly due: number;
  /** `waiting` if its handler was waiting for other work, and `parked` if it may not run. */
  readonly state: "running" | "waiting" | "parked";
}

/** A {@linkcode StoredTimer} as records, history rows, backups and requests encode it. */
export type TimerTuple = readonly [
  name: string,
  due: number,
  method: string,
  input: Uint8Array,
  failures: number,
  policy?: PolicyTuple | undefined,
  origin?: OriginTuple | undefined,
  losses?: readonly [count: number, due: number, state: TimerLossCount["state"]],
];

/** A timer's policy as it is encoded. */
export type PolicyTuple = readonly [everyMs: number, start: number, attempts: number];
/** A timer's origin as it is encoded. */
export type OriginTuple = readonly [version: number, strippedFields: number, sentFields?: string];

/** The place of `origin` in a tuple. A shorter tuple gives a timer without that property. */
const originIndex = 6;

/** Returns the timer that a decoded tuple holds. */
export function timerFromTuple(tuple: TimerTuple): StoredTimer {
  const [name, due, method, input, failures, policyTuple, originTuple, lossesTuple] = tuple;
  const policy = policyTuple && policyFromTuple(policyTuple);
  if (tuple.length <= originIndex) return { name, due, method, input, failures, policy };
  const origin = originTuple && originFromTuple(originTuple);
  if (lossesTuple === undefined) return { name, due, method, input, failures, policy, origin };
  const [count, dueOfLosses, state] = lossesTuple;
  const losses = { count, due: dueOfLosses, state };
  return { name, due, method, input, failures, policy, origin, losses };
}

/** Returns the tuple to encode for a timer. */
export function timerToTuple(timer: StoredTimer): TimerTuple {
  const { name, due, method, input, failures, losses } = timer;
  const policy = timer.policy && policyToTuple(timer.policy);
  const origin = timer.origin && originToTuple(timer.origin);
  if (losses !== undefined) {
    const lossesTuple = [losses.count, losses.due, losses.state] as const;
    return [name, due, method, input, failures, policy, origin, lossesTuple];
  }
  if ("origin" in timer) return [name, due, method, input, failures, policy, origin];
  if (policy !== undefined) return [name, due, method, input, failures, policy];
  return [name, due, method, input, failures];
}

function policyFromTuple([everyMs, start, attempts]: PolicyTuple): TimerPolicy {
  return { everyMs, start, attempts };
}

function policyToTuple({ everyMs, start, attempts }: TimerPolicy): PolicyTuple {
  return [everyMs, start, attempts];
}

function originFromTuple([version, strippedFields, sentFields]: OriginTuple): TimerOrigin {
  return { version, strippedFields, sentFields };
}

function originToTuple({ version, strippedFields, sentFields }: TimerOrigin): OriginTuple {
  if (sentFields === undefined) return [version, strippedFields];
  return [version, strippedFields, sentFields];
}
