/** A presence topic, whose values have a schema. */
import {
  anySignal,
  callCancellation,
  codeOf,
  Condition,
  type Host,
  invalidOption,
  type Presence,
  type PresenceChanges,
  type PresenceEntry,
  type Schema,
  type SchemaInput,
  type SchemaOutput,
  textOf,
  type TrackedPresence,
  validateStrictly,
} from "../../../../core/mod.ts";
import { StoreCodec } from "../table/codec.ts";
import { readRules } from "../table/options.ts";
import { isSameRow, type Roster, type RosterEntry } from "./roster.ts";
import { checkRowSize, type Tracker } from "./tracker.ts";

/** What the topics of a node share. */
export interface NodePresence {
  readonly host: Host;
  readonly tracker: Tracker;
  readonly roster: Roster;
  /** Aborts when the node stops. */
  readonly closed: AbortSignal;
  /** Resolves when the roster has the entries of other nodes too. */
  followOthers(): Promise<void>;
}

/** Implements {@linkcode Presence}. */
export class PresenceTopic<S extends Schema<unknown, unknown>> implements Presence<S> {
  readonly #node: NodePresence;
  readonly #topic: string;
  readonly #codec: StoreCodec;

  constructor(node: NodePresence, topic: string, schema: S) {
    this.#node = node;
    this.#topic = topic;
    this.#codec = new StoreCodec(node.host, topic, schema);
  }

  #encode(key: string, value: unknown): Uint8Array | Promise<Uint8Array> {
    const topic = this.#topic;
    return this.#codec.encode(key, value, (bytes) => checkRowSize({ topic, key, value: bytes }));
  }

  async track(key: string, value: SchemaInput<S>): Promise<TrackedPresence<SchemaInput<S>>> {
    if (typeof key !== "string" || !key.isWellFormed()) {
      throw invalidOption("presence.track", "the key must be a well-formed string");
    }
    const row = this.#node.tracker.add(this.#topic, key, await this.#encode(key, value));
    let started = 0;
    let applied = 0;
    return {
      id: row.id,
      update: async (next) => {
        const turn = ++started;
        const bytes = await this.#encode(key, next);
        if (turn < applied) return; // A later update was validated sooner.
        row.update(bytes);
        applied = turn;
      },
      [Symbol.dispose]: row.remove,
    };
  }

  async list(): Promise<PresenceEntry<SchemaOutput<S>>[]> {
    await this.#node.followOthers();
    const entries = this.#node.roster.entries(this.#topic).values();
    const parsed = await Promise.all(entries.map((it) => this.#parse(it)));
    return parsed.filter((it) => it !== undefined);
  }

  async *watch(
    options: { readonly signal?: AbortSignal | undefined } = {},
  ): AsyncGenerator<PresenceChanges<SchemaOutput<S>>, void, undefined> {
    validateStrictly("presence.watch", options, { signal: readRules.signal });
    const { roster, closed, followOthers } = this.#node;
    using call = callCancellation(this.#node.host);
    const ended = anySignal(options.signal, call.signal, closed);
    await followOthers();
    const shown = new Map<string, RosterEntry>();
    const unread = new Set(roster.entries(this.#topic).keys());
    const news = new Condition();
    let isReading = false;
    using _listening = roster.listen(this.#topic, (id) => {
      // An entry that came and went unread is forgotten, which bounds a stalled reader's backlog.
      if (isReading || shown.has(id) || roster.entries(this.#topic).has(id)) unread.add(id);
      else unread.delete(id);
      news.changed();
    });
    for (let isFirst = true; !ended.aborted; isFirst = false) {
      const ids = [...unread];
      unread.clear();
      isReading = true;
      const changes = await this.#readChanges(ids, shown);
      isReading = false;
      if (isFirst || Object.values(changes).some((it) => it.length > 0)) yield changes;
      await news.until(() => unread.size > 0, ended).catch(() => {});
    }
  }

  /** Brings some entries of `shown` up to date, and returns the difference. */
  async #readChanges(
    ids: readonly string[],
    shown: Map<string, RosterEntry>,
  ): Promise<PresenceChanges<SchemaOutput<S>>> {
    const changes: PresenceChanges<SchemaOutput<S>> = { joined: [], updated: [], left: [] };
    for (const id of ids) {
      const before = shown.get(id);
      const current = this.#node.roster.entries(this.#topic).get(id);
      if (before && current && isSameRow(before.row, current.row)) continue;
      const entry = current && await this.#parse(current);
      if (current && entry) {
        shown.set(id, current);
        changes[before ? "updated" : "joined"].push(entry);
      } else if (before) {
        shown.delete(id);
        const last = await this.#parse(before);
        if (last) changes.left.push(last);
      }
    }
    return changes;
  }

  async #parse(
    { id, node, row: { key, value } }: RosterEntry,
  ): Promise<PresenceEntry<SchemaOutput<S>> | undefined> {
    try {
      return { id, key, value: await this.#codec.parse(key, value) as SchemaOutput<S>, node };
    } catch (error) {
      if (codeOf(error) !== "corrupted") throw error;
      const message = "Skipped a presence entry that does not match the schema";
      this.#codec.warn(message, key, textOf(error));
      return undefined;
    }
  }
}
