/** In-memory nodes with bulk transfers and virtual time, for this module's tests. */
import { joinBytes } from "@mycnet/protocols/bytes";
import assert from "node:assert/strict";
import { FakeNet, FakeNode } from "./network.ts";
import { type BulkConfig, NodeBulk } from "../../plugins/communication/bulk/transfer/plugin.ts";

/** Bytes whose values depend on their offset. */
export function pattern(length: number, from = 0): Uint8Array<ArrayBuffer> {
  return Uint8Array.from({ length }, (_, i) => ((from + i) * 31 + ((from + i) >> 8)) & 0xff);
}

/** A chunked source of the pattern. Records how much was pulled and whether it was cancelled. */
export class Source {
  pulled = 0;
  offset: number | undefined;
  cancelled: unknown;
  readonly total: number;
  readonly #chunk: number;

  constructor(total: number, chunk = 10_000) {
    this.total = total;
    this.#chunk = chunk;
  }

  readonly from = (offset: number): ReadableStream<Uint8Array> => {
    this.offset = offset;
    let at = offset;
    return new ReadableStream({
      pull: (controller) => {
        if (at >= this.total) return controller.close();
        const bytes = pattern(Math.min(this.#chunk, this.total - at), at);
        at += bytes.length;
        this.pulled += bytes.length;
        controller.enqueue(bytes);
      },
      cancel: (reason) => void (this.cancelled = reason),
    }, { highWaterMark: 0 });
  };
}

export async function readAll(stream: ReadableStream<Uint8Array>): Promise<Uint8Array> {
  return joinBytes(await Array.fromAsync(stream));
}

/** Nodes that know each other's addresses, and their transfers. */
export class Cluster extends FakeNet implements AsyncDisposable {
  readonly nodes = new Map<string, FakeNode>();
  readonly bulks = new Map<string, NodeBulk>();

  constructor(config: Partial<BulkConfig> = {}, ids = ["a", "b"]) {
    super();
    for (const id of ids) {
      const node = new FakeNode(this, id);
      for (const other of ids) if (other !== id) node.hint(other, other);
      this.nodes.set(id, node);
      const all = { idleTimeout: 30_000, maxTransfers: 64, drainTimeout: 5000, ...config };
      this.bulks.set(id, new NodeBulk(node.host, node.peers, () => all));
    }
  }

  of(id: string): NodeBulk {
    return this.bulks.get(id)!;
  }

  /** The number of active transfers, summed over all nodes. */
  get active(): number {
    return [...this.bulks.values()].reduce((sum, bulk) => sum + bulk.metrics().bulk_active, 0);
  }

  async [Symbol.asyncDispose]() {
    for (const bulk of this.bulks.values()) bulk[Symbol.dispose]();
    for (const node of this.nodes.values()) await node.stop();
    await this.host.advance(10); // Deliver the last frames of both ends.
    assert.equal(this.active, 0, "a transfer was left behind");
    this.checkNothingLeft();
  }
}
