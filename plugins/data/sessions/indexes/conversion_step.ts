/**
 * Updates a projection with the results of converting some sessions.
 *
 * A projection is an index as one version of the code sees it (projections.ts). Converting a
 * session means migrating its state in memory and filling in defaults. If that gives other indexed
 * values, the session gets extra entries. Its stored state stays as it is, so that a rollback can
 * still read it.
 *
 * A session has a `changed` mark while it awaits a conversion, and a `failed` mark if that has
 * failed. Its _places_ are where its entries are: its indexed values (`terms`) and its sort key. An
 * index may declare with `unchangedSince` that `migrate` keeps those from some state version on.
 */
import { shorten } from "@mycnet/protocols/text";
import { encode } from "@mycnet/protocols/codec";
import { decodeRecord, recordRow, type Row, viewRecord } from "@mycnet/protocols/sessions";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { type ConvertedState, isSameState, type KeyedState } from "../requests/states.ts";
import { entriesIn, type ShardIndex } from "./catalog.ts";
import { type Entries, haveSamePlaces, type Places } from "./entries.ts";
import { placesIn, type SessionEntries } from "./projected_entries.ts";
import { needsConversion, type Projection } from "./projections.ts";
import { type ProjectionMark, projectionMark, writeOf } from "./rows.ts";
import { entriesOfRow, type ShardIndexes } from "./shard_indexes.ts";

/** The longest reason that is stored for a failure. */
const maxReasonLength = 500;
const randomValues = "migrate gives other indexed values each time, so no query could find them. " +
  "Derive them from the state, or store them with `mycnet sessions migrate`";

/** A session as it is when the result of its conversion arrives. */
interface Session {
  readonly key: string;
  /** The entries of its stored state. */
  readonly stored: Entries;
  /** False if its state has changed during the conversion. */
  readonly isResultCurrent: boolean;
  readonly hasChangedMark: boolean;
  readonly hasFailedMark: boolean;
}

/** One batch of results. It is used within one turn of the event loop. */
export class ConversionStep {
  /** True if a session has got other entries than its last conversion gave for the same state. */
  hasOtherResult = false;
  /** True if `migrate` has changed indexed values, so that older code looks for other ones. */
  convertsValues = false;
  /**
   * The key of a session whose values `migrate` changes, although `unchangedSince` says otherwise.
   */
  counterexample: string | undefined;
  readonly #indexes: ShardIndexes;
  readonly #index: ShardIndex;
  readonly #projection: Projection;

  constructor(indexes: ShardIndexes, index: ShardIndex, projection: Projection) {
    this.#indexes = indexes;
    this.#index = index;
    this.#projection = projection;
  }

  /**
   * Appends the rows for the conversion of one session. There are three cases:
   * - The conversion has failed: the session gets a `failed` mark with the reason.
   * - It has filled in a computed default: the state is stored with that, unless it is locked.
   * - Otherwise the session gets its entries in the projection.
   * @param given the state that was converted.
   * @param result the converted state, or as a string, why there is none.
   */
  record(given: KeyedState, result: ConvertedState): void {
    const { type, term } = this.#indexes;
    const { key } = given;
    const value = term.peek(recordRow(key));
    const stored = entriesOfRow(this.#index, value);
    if (!needsConversion(this.#projection, stored)) return;
    const session: Session = {
      key,
      stored,
      hasChangedMark: term.peek(this.#markOf("changed", key)) !== undefined,
      hasFailedMark: term.peek(this.#markOf("failed", key)) !== undefined,
      isResultCurrent: isSameState(viewRecord(value!), given),
    };
    // A change during the conversion leaves a mark. If that is gone, a later conversion has been
    // recorded already. Otherwise the stale result serves until the session is converted again.
    if (!session.isResultCurrent && !session.hasChangedMark) return;
    const time = type.host.wallTime();

    const entries = this.#entriesOf(result);
    if (typeof entries === "string") return this.#appendFailure(session, entries, time);
    const hasComputedDefault = typeof result === "object" && result.isComputed;
    if (hasComputedDefault && session.isResultCurrent && !term.locks.isHeld(key)) {
      // A default that differs each time can be found only if it is stored. Older code keeps the
      // field.
      const record = { ...decodeRecord(value!), state: result.state };
      return term.append({ time, rows: [type.write(key, record)] });
    }
    this.#appendEntries(session, entries, time);
  }

  #appendFailure(session: Session, reason: string, time: number): void {
    const rows = this.#clearingOfChangedMark(session);
    const mark = this.#markOf("failed", session.key);
    rows.push(writeOf(mark, encode(shorten(reason, maxReasonLength))));
    this.#indexes.term.append({ time, rows });
  }

  #appendEntries(session: Session, converted: Entries, time: number): void {
    const { key, stored, isResultCurrent, hasChangedMark, hasFailedMark } = session;
    const rows = this.#clearingOfChangedMark(session);
    if (hasFailedMark) rows.push(writeOf(this.#markOf("failed", key), undefined));
    if (isResultCurrent && this.#contradictsDeclaration(stored, converted)) {
      this.counterexample ??= key;
    }
    const change = this.#changeTo(key, stored, converted);
    if (change !== undefined) {
      // Without a mark, the entries already belong to this state, so only `migrate` can differ.
      if (!hasChangedMark && !hasFailedMark) this.hasOtherResult = true;
      rows.push(...change.rows);
    }
    if (rows.length > 0) this.#indexes.term.append({ time, rows, onCommit: change?.onCommit });
  }

  /** After a stale result the mark stays, so that the session is converted again. */
  #clearingOfChangedMark({ key, hasChangedMark, isResultCurrent }: Session): Row[] {
    if (!hasChangedMark || !isResultCurrent) return [];
    return [writeOf(this.#markOf("changed", key), undefined)];
  }

  #markOf(kind: ProjectionMark, key: string): string {
    return projectionMark(this.#index, kind, this.#projection.id, key);
  }

  /** Returns the entries of a converted state, or why it has none. */
  #entriesOf(result: ConvertedState): Entries | string {
    if (typeof result === "string") return result;
    if (result.isRandom) return randomValues;
    const { spec } = this.#index;
    const entries = entriesIn(this.#index, decodeState(result.state), spec.stateVersion);
    return entries.problem?.message ?? entries;
  }

  /** True if a conversion has changed values that `unchangedSince` declares to stay the same. */
  #contradictsDeclaration(stored: Entries, converted: Entries): boolean {
    const { unchangedSince = Infinity, stateVersion, defaulted } = this.#projection;
    const isDeclared = stored.stateVersion >= unchangedSince && stored.stateVersion < stateVersion;
    // Further terms may come from a default, which the declaration does not cover.
    const mayBeDefault = defaulted.length > 0 && stored.terms.length < converted.terms.length;
    return isDeclared && !mayBeDefault && !haveSamePlaces(stored, converted);
  }

  /** True if the code of the previous state version finds a session under other values. */
  #differsFromOlderCode(before: SessionEntries, storedVersion: number, converted: Places): boolean {
    const { stateVersion } = this.#projection;
    if (storedVersion >= stateVersion) return false;
    const previous = this.#index.projections.findLast((it) => it.stateVersion < stateVersion);
    const older = placesIn(before, previous?.id);
    return older.terms.length > 0 && !haveSamePlaces(older, converted);
  }

  /** Returns the change that gives a session its converted entries, or undefined if it has them. */
  #changeTo(
    key: string,
    stored: Entries,
    { terms, order }: Entries,
  ): ReturnType<ShardIndexes["changeOfConversions"]> | undefined {
    const index = this.#index;
    const { id } = this.#projection;
    const conversion = { projection: id, terms, order };
    const before = { stored, conversions: this.#indexes.conversionsOf(index, key, stored) };
    this.convertsValues ||= this.#differsFromOlderCode(before, stored.stateVersion, conversion);
    if (haveSamePlaces(placesIn(before, id), conversion)) return undefined;
    // The conversions for other projections stay, if those projections still exist.
    const conversions = before.conversions.filter(({ projection }) =>
      projection !== id && index.projections.some((it) => it.id === projection)
    );
    if (!haveSamePlaces(stored, conversion)) conversions.push(conversion);
    return this.#indexes.changeOfConversions(index, key, before, conversions);
  }
}
