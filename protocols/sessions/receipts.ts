/**
 * Makes a retried call take effect once, by keeping the results of a shard's recent calls by client
 * and call number (RIFL, SOSP 2015). A _receipt_ is one such result, replicated with the call's
 * change.
 *
 * A result is dropped when its client acknowledges it or its deadline has passed. The call's number
 * is still recognized then, so a wrong clock can make a retry fail but cannot make it run again.
 * Only idle clients above {@linkcode receiptLimits}`.idleClients` are forgotten entirely.
 *
 * Say that a client has acknowledged its calls below 5, and the result of call 7 has expired. Its
 * `floor` is then 5, and `expired` is [7]. A retry of 4 or 7 is "gone", while call 6 may still run.
 * The floor also rises when `expired` grows too long.
 */
import { ChurnMap } from "../churn_map.ts";
import { decode, encode } from "../codec/mod.ts";
import type { Receipt } from "./change.ts";

/** The limits of one shard's table. */
export const receiptLimits = {
  /** The size of the unacknowledged results at which the table is full, in bytes. */
  bytes: 16 * 1024 * 1024,
  /** The number of clients above which those without results are forgotten, oldest first. */
  idleClients: 1024,
  /** The number of expired calls of one client that are remembered one by one. */
  expiredCalls: 256,
} as const;

/** The estimated memory use of a result besides its bytes. */
const overheadBytes = 128;
/** The largest size of an encoded number. */
const numberBytes = 9;
const sweepPeriodMs = 1000;
const chunkBytes = 512 * 1024;

interface Client {
  /** Calls with a lower number are refused, unless their result is still here. */
  floor: number;
  /** The client will not retry a call with a lower number. */
  acknowledged: number;
  readonly results: ChurnMap<number, Receipt>;
  /** The numbers of calls whose results expired before they were acknowledged. */
  expired: number[];
}

type SavedResult = [sequence: number, expires: number, result: Uint8Array];
type SavedClient = [id: string, floor: number, expired: number[], results: SavedResult[]];

/** The call results of one shard. Adding a receipt twice is harmless. */
export class ReceiptTable {
  readonly #clients = new Map<string, Client>();
  #bytes = 0;
  #sweptAt = 0;

  /** The estimated memory use of the results, in bytes. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Returns a call's result, `"gone"` if it must not run any more, or undefined if it may run. */
  find(id: string, sequence: number): Uint8Array | "gone" | undefined {
    const client = this.#clients.get(id);
    if (client === undefined) return undefined;
    const receipt = client.results.get(sequence);
    if (receipt !== undefined) return receipt.result;
    return sequence < client.floor || client.expired.includes(sequence) ? "gone" : undefined;
  }

  /** Stores a result, and drops those that its client has acknowledged. */
  add(receipt: Receipt): void {
    const client = this.#clientOf(receipt.client);
    if (receipt.acknowledged > client.acknowledged) this.#acknowledge(client, receipt.acknowledged);
    if (receipt.sequence < client.acknowledged || client.results.has(receipt.sequence)) return;
    client.results.set(receipt.sequence, receipt);
    this.#bytes += receipt.result.length + overheadBytes;
  }

  /** Drops the results of a client's calls below a number. */
  acknowledge(id: string, acknowledged: number): void {
    const client = this.#clients.get(id);
    if (client !== undefined && acknowledged > client.acknowledged) {
      this.#acknowledge(client, acknowledged);
    }
  }

  /** Drops the results whose deadline has passed. It does so at most once a second. */
  expire(time: number): void {
    // `abs`, because the clock may jump back.
    if (Math.abs(time - this.#sweptAt) < sweepPeriodMs) return;
    this.#sweptAt = time;
    for (const [id, client] of this.#clients) {
      for (const receipt of client.results.values()) {
        if (receipt.expires >= time && receipt.sequence >= client.acknowledged) continue;
        this.#drop(client, receipt);
        if (receipt.sequence >= client.floor) client.expired.push(receipt.sequence);
      }
      if (client.expired.length > 0) compact(client);
      const mayForget = client.results.size === 0 && this.#clients.size > receiptLimits.idleClients;
      if (mayForget) this.#clients.delete(id);
    }
  }

  /** Returns the table in chunks for {@linkcode ReceiptTable.load}. */
  save(): Uint8Array[] {
    const chunks: Uint8Array[] = [];
    let clients: SavedClient[] = [];
    let bytes = 0;
    const endChunk = (): void => {
      chunks.push(encode(clients));
      clients = [];
      bytes = 0;
    };
    for (const [id, { floor, expired, results }] of this.#clients) {
      let saved: SavedResult[] = [];
      clients.push([id, floor, expired, saved]);
      bytes += overheadBytes + numberBytes * expired.length;
      for (const { sequence, expires, result } of results.values()) {
        if (bytes >= chunkBytes) {
          endChunk();
          saved = [];
          clients.push([id, floor, [], saved]);
        }
        saved.push([sequence, expires, result]);
        bytes += result.length + overheadBytes;
      }
      if (bytes >= chunkBytes) endChunk();
    }
    if (clients.length > 0) endChunk();
    return chunks;
  }

  /** Adds a chunk of a saved table. @throws {TypeError} if it is malformed. */
  load(chunk: Uint8Array): void {
    const clients = decode(chunk);
    if (!Array.isArray(clients) || !clients.every(isSavedClient)) {
      throw new TypeError("cannot read the saved results of session calls");
    }
    for (const [id, floor, expired, results] of clients) {
      const client = this.#clientOf(id);
      client.floor = Math.max(client.floor, floor);
      client.expired = client.expired.concat(expired);
      for (const [sequence, expires, result] of results) {
        this.add({ client: id, sequence, acknowledged: 0, expires, result });
      }
    }
  }

  #clientOf(id: string): Client {
    let client = this.#clients.get(id);
    if (client === undefined) {
      client = { floor: 0, acknowledged: 0, results: new ChurnMap(), expired: [] };
      this.#clients.set(id, client);
    }
    return client;
  }

  /**
   * Drops acknowledged results from the front of the map. The map is only nearly in the order of
   * the numbers, so `expire` drops the acknowledged results further back.
   */
  #acknowledge(client: Client, acknowledged: number): void {
    client.acknowledged = acknowledged;
    client.floor = Math.max(client.floor, acknowledged);
    for (const receipt of client.results.values()) {
      if (receipt.sequence >= acknowledged) break;
      this.#drop(client, receipt);
    }
  }

  #drop(client: Client, receipt: Receipt): void {
    client.results.delete(receipt.sequence);
    this.#bytes -= receipt.result.length + overheadBytes;
  }
}

/** Bounds a client's list of expired calls by raising its floor above the oldest ones. */
function compact(client: Client): void {
  const expired = client.expired.filter((it) => it >= client.floor).sort((a, b) => a - b);
  const excess = expired.length - receiptLimits.expiredCalls;
  if (excess > 0) {
    const oldest = expired.splice(0, excess);
    client.floor = oldest.at(-1)! + 1;
  }
  client.expired = expired;
}

function isSavedClient(value: unknown): value is SavedClient {
  if (!Array.isArray(value)) return false;
  const [id, floor, expired, results] = value;
  return typeof id === "string" && Number.isSafeInteger(floor) &&
    Array.isArray(expired) && expired.every(Number.isSafeInteger) &&
    Array.isArray(results) &&
    results.every((it) =>
      Array.isArray(it) && Number.isSafeInteger(it[0]) && Number.isFinite(it[1]) &&
      it[2] instanceof Uint8Array
    );
}
