/**
 * Interned member names and records, shared by any number of membership views.
 *
 * A record (a "card" in method names) is a member's self-description at one incarnation: its
 * address, metadata and versions. A view (table.ts) refers to records by id, so ten thousand
 * machines in one process hold ten thousand records instead of a hundred million objects. Names are
 * looked up by their bytes in a packet, without creating a string. Names and records are reference
 * counted and their ids are reused, so the size of a store is bounded by its views.
 */
import { sameBytes, spanIs } from "../bytes.ts";
import { decodeUtf8, encodeUtf8 } from "../utf8.ts";
import { formatAddress } from "./address.ts";
import {
  AckFields,
  AliveFields,
  PingFields,
  VerdictFields,
  type Versions,
  writeState,
} from "./wire/messages.ts";
import { MsgpackReader, MsgpackWriter } from "./wire/msgpack.ts";

/** A member's immutable self-description at one incarnation. */
export interface MemberRecord {
  /** The record's id in the store. */
  readonly id: number;
  /** The id of its name in the store. */
  readonly nameId: number;
  /** The member's name, unique in the cluster. */
  readonly name: string;
  /** The gossip address, `host:port`. */
  readonly address: string;
  /** The IP address as received, 4 or 16 bytes. */
  readonly ip: Uint8Array;
  /** The UDP and TCP port. */
  readonly port: number;
  /** Metadata, at most 512 bytes. */
  readonly meta: Uint8Array;
  /** The supported protocol versions. */
  readonly versions: Versions;
  /** The incarnation number. */
  readonly incarnation: number;
}

interface StoredRecord extends MemberRecord {
  refs: number;
  /** The cached push/pull encoding of the member in the alive state. */
  state: Uint8Array | undefined;
  /** The next record with the same name. */
  next: StoredRecord | undefined;
  /** The next record with the same address. */
  neighbour: StoredRecord | undefined;
}

interface Name {
  readonly id: number;
  readonly text: string;
  readonly bytes: Uint8Array;
  readonly hash: number;
  refs: number;
  /** The next name in the same bucket. */
  chain: Name | undefined;
  /** The newest record with this name. */
  cards: StoredRecord | undefined;
  /** The most recent encoded suspect and dead messages about this name. */
  readonly said: EncodedVerdict[];
}

/** An encoded suspect or dead message. */
interface EncodedVerdict {
  readonly type: number;
  readonly incarnation: number;
  readonly from: Uint8Array;
  readonly bytes: Uint8Array;
}

/**
 * The cached messages per name: enough for the usual number of suspicions and deaths at one time.
 */
const maxVerdicts = 16;

/** Interns member names and records for one or more membership views. */
export class MemberRecordPool {
  /** @internal Scratch state shared by the machines on this store. */
  readonly bench: ScratchBuffers = new ScratchBuffers();
  /** @internal Lets the views on this store recognize echoed messages. */
  readonly echoSlots: EchoSlots = new EchoSlots();
  readonly #names: (Name | undefined)[] = [];
  readonly #freeNames: number[] = [];
  readonly #records: (StoredRecord | undefined)[] = [];
  readonly #freeRecords: number[] = [];
  readonly #addresses: Map<string, StoredRecord> = new Map();
  #buckets: (Name | undefined)[] = new Array<Name | undefined>(64).fill(undefined);
  #nameCount = 0;

  /** An exclusive upper bound on name ids. */
  get nameLimit(): number {
    return this.#names.length;
  }

  /** The number of interned names. */
  get names(): number {
    return this.#nameCount;
  }

  /** The number of interned records. */
  get cards(): number {
    return this.#records.length - this.#freeRecords.length;
  }

  /** Returns the id of the name in a range of `bytes`, or -1. */
  find(bytes: Uint8Array, start: number, end: number): number {
    return this.#lookUp(bytes, start, end, hash(bytes, start, end))?.id ?? -1;
  }

  /** Returns the id of a name, or -1. */
  findName(name: string): number {
    const bytes = encodeUtf8(name);
    return this.find(bytes, 0, bytes.length);
  }

  /** Returns a name as UTF-8. Do not modify it. */
  nameBytes(nameId: number): Uint8Array {
    return this.#names[nameId]!.bytes;
  }

  /**
   * Returns an encoded state message about a name, calling `encode` unless it is cached, so that
   * views on one store share the bytes. `from` is compared by identity: only values from {@linkcode
   * MemberRecordPool.nameBytes} hit the cache.
   */
  verdict(
    nameId: number,
    type: number,
    incarnation: number,
    from: Uint8Array,
    encode: () => Uint8Array,
  ): Uint8Array {
    const { said } = this.#names[nameId]!;
    // Search the newest first.
    for (let i = said.length - 1; i >= 0; i--) {
      const it = said[i]!;
      if (it.from === from && it.incarnation === incarnation && it.type === type) return it.bytes;
    }
    const bytes = encode();
    const source = this.find(from, 0, from.length);
    // Do not cache: `from` may point into a packet.
    if (source < 0 || this.nameBytes(source) !== from) return bytes;
    if (said.length === maxVerdicts) said.shift();
    said.push({ type, incarnation, from, bytes });
    return bytes;
  }

  /** Returns a record by id. */
  card(recordId: number): MemberRecord {
    return this.#records[recordId]!;
  }

  /**
   * Finds or creates the record with these contents and increments its reference count. Records
   * keep their name alive.
   * @throws {TypeError} if the name is not UTF-8.
   */
  hold(
    bytes: Uint8Array,
    start: number,
    end: number,
    ip: Uint8Array,
    port: number,
    meta: Uint8Array,
    versions: Versions,
    incarnation: number,
  ): MemberRecord {
    const name = this.#name(bytes, start, end);
    for (let record = name.cards; record !== undefined; record = record.next) {
      if (
        record.incarnation === incarnation && record.port === port && sameBytes(record.ip, ip) &&
        sameBytes(record.meta, meta) && sameVersions(record.versions, versions)
      ) {
        record.refs++;
        return record;
      }
    }
    const id = this.#freeRecords.pop() ?? this.#records.length;
    const ownIp = ip.slice();
    const record: StoredRecord = {
      id,
      nameId: name.id,
      name: name.text,
      address: formatAddress(ownIp, port),
      ip: ownIp,
      port,
      meta: meta.slice(),
      versions,
      incarnation,
      refs: 1,
      state: undefined,
      next: name.cards,
      neighbour: undefined,
    };
    record.neighbour = this.#addresses.get(record.address);
    name.refs++;
    name.cards = record;
    this.#records[id] = record;
    this.#addresses.set(record.address, record);
    return record;
  }

  /** Returns a record encoded as the push/pull state of an alive member. Do not modify it. */
  state({ id, nameId }: MemberRecord): Uint8Array {
    const record = this.#records[id]!;
    if (record.state === undefined) {
      const { rumour } = this.bench;
      writeState(rumour.reset(), record, this.nameBytes(nameId), record.incarnation, 0);
      record.state = this.bench.keep(rumour.view());
    }
    return record.state;
  }

  /** Returns the first record at an address for which `check` returns true. */
  atAddress(address: string, check: (record: MemberRecord) => boolean): MemberRecord | undefined {
    let record = this.#addresses.get(address);
    while (record !== undefined && !check(record)) record = record.neighbour;
    return record;
  }

  /** Increments a record's reference count. */
  retain(recordId: number): void {
    this.#records[recordId]!.refs++;
  }

  /** Decrements a record's reference count. The last release frees the record and its name. */
  release(recordId: number): void {
    const record = this.#records[recordId]!;
    if (--record.refs > 0) return;
    this.#records[recordId] = undefined;
    this.#freeRecords.push(recordId);
    const name = this.#names[record.nameId]!;
    if (name.cards === record) name.cards = record.next;
    else {
      let before = name.cards!;
      while (before.next !== record) before = before.next!;
      before.next = record.next;
    }
    this.#dropAddress(record);
    if (--name.refs === 0) this.#dropName(name);
  }

  #dropAddress(record: StoredRecord): void {
    const first = this.#addresses.get(record.address)!;
    if (first !== record) {
      let before = first;
      while (before.neighbour !== record) before = before.neighbour!;
      before.neighbour = record.neighbour;
    } else if (record.neighbour !== undefined) {
      this.#addresses.set(record.address, record.neighbour);
    } else this.#addresses.delete(record.address);
  }

  #name(bytes: Uint8Array, start: number, end: number): Name {
    const key = hash(bytes, start, end);
    const found = this.#lookUp(bytes, start, end, key);
    if (found !== undefined) return found;
    const text = decodeUtf8(bytes, start, end);
    if (this.#nameCount >= this.#buckets.length) this.#grow();
    const id = this.#freeNames.pop() ?? this.#names.length;
    const bucket = key & this.#buckets.length - 1;
    const name: Name = {
      id,
      text,
      bytes: bytes.slice(start, end),
      hash: key,
      refs: 0,
      chain: this.#buckets[bucket],
      cards: undefined,
      said: [],
    };
    this.#buckets[bucket] = name;
    this.#names[id] = name;
    this.#nameCount++;
    return name;
  }

  #dropName(name: Name): void {
    const bucket = name.hash & this.#buckets.length - 1;
    if (this.#buckets[bucket] === name) this.#buckets[bucket] = name.chain;
    else {
      let before = this.#buckets[bucket]!;
      while (before.chain !== name) before = before.chain!;
      before.chain = name.chain;
    }
    this.#names[name.id] = undefined;
    this.#freeNames.push(name.id);
    this.#nameCount--;
  }

  #lookUp(bytes: Uint8Array, start: number, end: number, key: number): Name | undefined {
    let name = this.#buckets[key & this.#buckets.length - 1];
    while (name !== undefined && !(name.hash === key && spanIs(bytes, start, end, name.bytes))) {
      name = name.chain;
    }
    return name;
  }

  #grow(): void {
    this.#buckets = new Array<Name | undefined>(this.#buckets.length * 2).fill(undefined);
    for (const name of this.#names) {
      if (name === undefined) continue;
      const bucket = name.hash & this.#buckets.length - 1;
      name.chain = this.#buckets[bucket];
      this.#buckets[bucket] = name;
    }
  }
}

/** FNV-1a, its high bits folded into the low ones that choose the bucket. */
function hash(bytes: Uint8Array, start: number, end: number): number {
  let h = 0x811c9dc5;
  for (let i = start; i < end; i++) h = Math.imul(h ^ bytes[i]!, 0x01000193);
  return h ^ h >>> 15;
}

/** True if both are the same versions. */
export function sameVersions(a: Versions, b: Versions): boolean {
  return a === b || a.every((version, i) => version === b[i]);
}

// Echo slots: a fast path for recognizing gossip that a view already knows (an echo).
//
// Most messages in a burst of gossip are echoes. To recognize one, a view would search an index and
// its own rows, and with ten thousand views in one process each search is a CPU cache miss. So a
// member state whose repeats change nothing gets a slot, which is the same in all views on the
// store. A view keeps one byte per slot (table.ts), a few cache lines in all. A slot also
// distinguishes its first few accusers, because a view that waits for confirmations hears each
// accuser many times.
//
// A slot belongs to one name at one incarnation, is reference counted, and is reused once no view
// holds it. Slots are only an optimization: without a slot, the slow path recognizes the echo. So
// their number can be bounded, and only the highest incarnation of a name is found.

/** More concurrent state changes are rare, and take the slow path. */
const maxSlots = 4096;
const none = -1;

/** The number of accusers that a slot distinguishes. */
export const maxAccusers = 6;

/** The slots of one store. */
export class EchoSlots {
  /** Indexed by name id: the name's slot plus one. */
  #byName: Uint16Array = new Uint16Array(16);
  /** Indexed by slot: the incarnation, the name id and the reference count. */
  readonly #incarnations: number[] = [];
  readonly #names: number[] = [];
  readonly #refs: number[] = [];
  /** Indexed by slot: the accusers' name ids, at most {@linkcode maxAccusers}. */
  readonly #accusers: number[][] = [];
  readonly #free: number[] = [];

  /** The number of slots in use. */
  get size(): number {
    return this.#refs.length - this.#free.length;
  }

  /** Returns the slot of a name at an incarnation, or -1. The name id may be -1. */
  find(id: number, incarnation: number): number {
    if (id < 0 || id >= this.#byName.length) return none;
    const slot = this.#byName[id]! - 1;
    return slot >= 0 && this.#incarnations[slot] === incarnation ? slot : none;
  }

  /**
   * Finds or creates a slot and increments its reference count. Returns -1 if none is available.
   */
  hold(id: number, incarnation: number): number {
    const before = id < this.#byName.length ? this.#byName[id]! - 1 : none;
    if (before >= 0) {
      const held = this.#incarnations[before]!;
      if (held === incarnation) {
        this.#refs[before]!++;
        return before;
      }
      if (held > incarnation) return none;
    }
    if (this.#free.length === 0 && this.#refs.length === maxSlots) return none;
    const slot = this.#free.pop() ?? this.#refs.length;
    this.#incarnations[slot] = incarnation;
    this.#names[slot] = id;
    this.#refs[slot] = 1;
    this.#accusers[slot] = [];
    this.#ensureCapacity(id);
    this.#byName[id] = slot + 1;
    return slot;
  }

  /** Decrements a slot's reference count. */
  release(slot: number): void {
    if (--this.#refs[slot]! > 0) return;
    this.#free.push(slot);
    const id = this.#names[slot]!;
    // A higher incarnation may have replaced the slot.
    if (this.#byName[id] === slot + 1) this.#byName[id] = 0;
  }

  /** Returns the index of an accuser within a slot, or -1. */
  accuser(slot: number, id: number): number {
    const accusers = this.#accusers[slot]!;
    for (let i = 0; i < accusers.length; i++) if (accusers[i] === id) return i;
    return none;
  }

  /** Returns the index of an accuser, adding it if there is room; -1 otherwise. */
  addAccuser(slot: number, id: number): number {
    const found = this.accuser(slot, id);
    const accusers = this.#accusers[slot]!;
    return found >= 0 || accusers.length === maxAccusers ? found : accusers.push(id) - 1;
  }

  #ensureCapacity(id: number): void {
    if (id < this.#byName.length) return;
    const grown = new Uint16Array(Math.max(id + 1, Math.ceil(this.#byName.length * 1.5)));
    grown.set(this.#byName);
    this.#byName = grown;
  }
}

/** The size of the slabs that hold queued broadcasts. No broadcast is longer than a packet. */
const slabBytes = 1 << 14;

/**
 * Scratch buffers for encoding and decoding packets. They hold no state between calls.
 *
 * They belong to a {@linkcode MemberRecordPool}, so ten thousand machines on one pool share one set
 * that stays in the CPU cache. Therefore no machine may be called while another on the same pool
 * runs.
 */
export class ScratchBuffers {
  /** The message to be sent. */
  readonly message: MsgpackWriter = new MsgpackWriter(1024);
  /** A second message for the same packet. */
  readonly second: MsgpackWriter = new MsgpackWriter(256);
  /** The packet being assembled. */
  readonly packet: MsgpackWriter = new MsgpackWriter(2048);
  /** The broadcast being encoded. */
  readonly rumour: MsgpackWriter = new MsgpackWriter(1024);
  /** The full state of a view, for a push/pull. It is large and rarely needed. */
  readonly state: MsgpackWriter = new MsgpackWriter(0);
  /** The messages of a packet. */
  readonly parts: Uint8Array[] = [];
  readonly reader: MsgpackReader = new MsgpackReader();
  readonly alive: AliveFields = new AliveFields();
  readonly verdict: VerdictFields = new VerdictFields();
  readonly ping: PingFields = new PingFields();
  readonly ack: AckFields = new AckFields();
  #slab: Uint8Array<ArrayBuffer> = new Uint8Array();
  #used = 0;

  /** Copies bytes into a shared slab, which is cheaper than one array each when there are many. */
  keep(bytes: Uint8Array): Uint8Array {
    const { length } = bytes;
    if (length > slabBytes / 4) return bytes.slice();
    if (this.#used + length > this.#slab.length) {
      this.#slab = new Uint8Array(slabBytes);
      this.#used = 0;
    }
    const slab = this.#slab;
    const start = this.#used;
    for (let i = 0; i < length; i++) slab[start + i] = bytes[i]!;
    this.#used += length;
    return slab.subarray(start, this.#used);
  }
}
