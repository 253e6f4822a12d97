/**
 * The request queue of a busy process, which decides what runs next and what is shed.
 *
 * An overloaded process that works in order finishes everything too late. So an item may wait for
 * half of its timeout. It is then rejected, which leaves the caller the other half to try another
 * server. The limit is on waiting time, not queue length, so a burst that can finish in time is
 * accepted (CoDel: Nichols and Jacobson, "Controlling queue delay", 2012).
 *
 * Items normally run in FIFO order. Once one of a caller's items has expired, its newest items run
 * first until its queue is empty; otherwise each would start at its last moment (adaptive LIFO:
 * Maurer, "Fail at scale", 2015). Priorities are scheduled like a link's lanes, so low priorities
 * expire first. Within a priority, callers get equal shares of time (deficit round robin: Shreedhar
 * and Varghese, 1995). The clients of a caller divide its share in the same way.
 */
import { LaneScheduler, priorities, type Priority } from "../frame/mod.ts";

/** The time that a caller may use per round, in ms. */
const quantumMs = 1;
/** Caps a caller's deficit, so that one long item does not starve its later ones. */
const maxDeficitMs = 100;
/**
 * Under overload, a caller's further clients share one queue. A round over many queues of one item
 * each would be FIFO again.
 */
const maxOverloadedLines = 16;

/** A handle to work that is or was queued. */
export class WorkItem<T> {
  /** The queued work. */
  readonly work: T;
  /** @internal */
  readonly line: ClientQueue<T>;
  /** @internal */
  waits = true;
  /** @internal */
  before: WorkItem<T> | undefined;
  /** @internal */
  after: WorkItem<T> | undefined;

  /** @internal */
  constructor(work: T, line: ClientQueue<T>) {
    this.work = work;
    this.line = line;
    this.before = line.newest;
  }
}

/** A participant of a round robin. */
interface Share {
  readonly name: string;
  /** The rest of its quantum, in ms. Negative if it has used more. */
  leftMs: number;
}

/** The items of one caller at one priority. */
interface CallerQueue<T> extends Share {
  /** By client. The first is served next. */
  readonly lines: Map<string, ClientQueue<T>>;
  /** True once an item has expired. */
  isOverloaded: boolean;
}

/** The items of one client, as a linked list from oldest to newest. */
interface ClientQueue<T> extends Share {
  readonly lane: number;
  readonly caller: CallerQueue<T>;
  oldest: WorkItem<T> | undefined;
  newest: WorkItem<T> | undefined;
  newestFirst: boolean;
  /** The items that run before the others, oldest first. */
  expedited: Set<WorkItem<T>> | undefined;
}

/**
 * A priority queue with fair sharing between callers and adaptive LIFO under overload. The user
 * must bound its size.
 */
export class WorkQueue<T> {
  /** The queues by priority and caller. The first caller of each map is served next. */
  readonly #lanes: readonly Map<string, CallerQueue<T>>[] = priorities.map(() => new Map());
  readonly #turns: LaneScheduler = new LaneScheduler(quantumMs);
  readonly #waits = (lane: number): boolean => this.#lanes[lane]!.size > 0;
  #size = 0;

  /** The number of queued items. */
  get size(): number {
    return this.#size;
  }

  /** Enqueues work. @param client for whom the caller acts, if it is a gateway. */
  add(work: T, caller: string, priority: Priority, client: string = ""): WorkItem<T> {
    const lane = priorities.indexOf(priority);
    const callers = this.#lanes[lane]!;
    let queue = callers.get(caller);
    if (queue === undefined) {
      queue = { name: caller, leftMs: 0, lines: new Map(), isOverloaded: false };
      callers.set(caller, queue);
    }
    const line = lineOf(queue, client, lane);
    const waiting = new WorkItem(work, line);
    if (line.newest === undefined) line.oldest = waiting;
    else line.newest.after = waiting;
    line.newest = waiting;
    this.#size++;
    return waiting;
  }

  /** Lets a queued item run before its client's ordinary items. */
  expedite(item: WorkItem<T>): void {
    item.line.expedited ??= new Set();
    item.line.expedited.add(item);
  }

  /** Dequeues the next item, among those that pass `test`. Undefined if there is none. */
  next(test?: (work: T) => boolean): WorkItem<T> | undefined {
    if (this.#size === 0) return undefined;
    const caller = nextShare(this.#lanes[this.#turns.next(this.#waits)]!);
    const line = nextShare(caller.lines);
    const expedited = line.expedited?.values().next().value;
    const due = expedited ?? (line.newestFirst ? line.newest! : line.oldest!);
    const waiting = test === undefined || test(due.work)
      ? due
      : this.#items().find((it) => test(it.work));
    if (waiting !== undefined) this.remove(waiting);
    return waiting;
  }

  /** Yields the items by priority, and each client's in their order. */
  *#items(): Generator<WorkItem<T>> {
    for (const caller of this.#lanes.flatMap((it) => [...it.values()])) {
      for (const { newestFirst, newest, oldest } of caller.lines.values()) {
        let item = newestFirst ? newest : oldest;
        while (item !== undefined) {
          yield item;
          item = newestFirst ? item.before : item.after;
        }
      }
    }
  }

  /** Records the time, in ms, that a dequeued item took to finish or to become asynchronous. */
  took(item: WorkItem<T>, ms: number): void {
    const { line } = item;
    line.leftMs = Math.max(-maxDeficitMs, line.leftMs - ms);
    line.caller.leftMs = Math.max(-maxDeficitMs, line.caller.leftMs - ms);
    if (this.#size === 0) this.#turns.reset();
    else this.#turns.took(line.lane, ms);
  }

  /** Drops an item that waited too long, which signals overload. */
  expire(waiting: WorkItem<T>): void {
    waiting.line.newestFirst = true;
    waiting.line.caller.isOverloaded = true;
    this.remove(waiting);
  }

  /** Removes an item. Does nothing if it is not queued. */
  remove(waiting: WorkItem<T>): void {
    const { line, before, after } = waiting;
    if (!waiting.waits) return;
    waiting.waits = false;
    line.expedited?.delete(waiting);
    if (before === undefined) line.oldest = after;
    else before.after = after;
    if (after === undefined) line.newest = before;
    else after.before = before;
    waiting.before = waiting.after = undefined;
    this.#size--;
    if (line.oldest !== undefined) return;
    const { caller } = line;
    caller.lines.delete(line.name);
    if (caller.lines.size === 0) this.#lanes[line.lane]!.delete(caller.name);
  }

  /**
   * Returns the item to shed for a more urgent one: the caller's oldest item of the lowest priority
   * below `priority`, from one of its clients.
   */
  dispensable(caller: string, priority: Priority): WorkItem<T> | undefined {
    for (let lane = priorities.length - 1; lane > priorities.indexOf(priority); lane--) {
      const [line] = this.#lanes[lane]!.get(caller)?.lines.values() ?? [];
      if (line !== undefined) return line.oldest;
    }
    return undefined;
  }
}

/** Returns the queue for a client's next item. */
function lineOf<T>(caller: CallerQueue<T>, client: string, lane: number): ClientQueue<T> {
  const { lines, isOverloaded } = caller;
  const isCrowded = isOverloaded && lines.size >= maxOverloadedLines;
  const name = isCrowded && !lines.has(client) ? "" : client;
  let line = lines.get(name);
  if (line === undefined) {
    line = {
      name,
      leftMs: quantumMs,
      lane,
      caller,
      oldest: undefined,
      newest: undefined,
      newestFirst: false,
      expedited: undefined,
    };
    lines.set(name, line);
  }
  return line;
}

/** Returns the share to serve next. */
function nextShare<S extends Share>(shares: Map<string, S>): S {
  for (const [name, share] of shares) {
    if (share.leftMs > 0 || shares.size === 1) return share;
    share.leftMs += quantumMs;
    shares.delete(name);
    shares.set(name, share); // Moves it to the end, where the loop visits it again.
  }
  throw new Error("the queue is empty");
}
