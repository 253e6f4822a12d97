/**
 * Copy-on-write snapshots, through which any node reads a region as of one commit.
 *
 * A snapshot is read in order. Before a commit overwrites a page that has not been read, the
 * snapshot keeps the old contents. It ends with its leadership, because a backup's image changes
 * without notice.
 */
import { Buffer } from "node:buffer";
import { pageBytes } from "@mycnet/protocols/pages";
import { type Host, MycnetError, onAbort } from "../../../core/mod.ts";
import { blockBytes } from "../../shared/backup/region_file.ts";
import type { ControlRequest } from "./control_messages.ts";
import type { RegionImage } from "./image.ts";
import type { Leadership } from "./leadership.ts";

/** Maximum snapshots of one region. */
const maxSnapshots = 4;
/** A snapshot that is not read for this long has lost its reader, in ms. */
const idleMs = 60_000;
const zeros = new Uint8Array(blockBytes);

interface Snapshot {
  readonly image: RegionImage;
  readonly bytes: number;
  /** The old contents of unread pages. */
  readonly kept: Map<number, Uint8Array>;
  readonly resources: DisposableStack;
  offset: number;
  readAtMs: number;
  isOutOfMemory: boolean;
}

/** The snapshots of the regions of which this node is the primary. */
export class Snapshots {
  readonly #host: Host;
  readonly #freeBytes: () => number;
  readonly #open = new Map<string, Snapshot>();

  /** @param freeBytes returns the memory that all kept pages together may take. */
  constructor(host: Host, freeBytes: () => number) {
    this.#host = host;
    this.#freeBytes = freeBytes;
  }

  /** Answers a control message about a snapshot. */
  answer(question: ControlRequest, image: RegionImage, primary: Leadership | undefined): unknown {
    if (primary === undefined || primary.isGrowing && question.do === "snapshot") {
      throw new MycnetError("unavailable", `region "${image.name}" is moving or growing`);
    }
    if (!("id" in question)) return;
    const key = JSON.stringify([image.name, question.id]);
    if (question.do === "read") return this.#read(key, question.offset);
    this.#open.get(key)?.resources.dispose();
    if (question.do === "snapshot") return this.#take(key, image, primary);
  }

  async #take(
    key: string,
    image: RegionImage,
    primary: Leadership,
  ): Promise<{ bytes: number; checkpoint: number }> {
    if (image.beforeWrite.size >= maxSnapshots) {
      throw new MycnetError("overloaded", `${maxSnapshots} saves of "${image.name}" are running`);
    }
    const host = this.#host;
    const { bytes } = primary.record;
    const resources = new DisposableStack();
    const snapshot: Snapshot = {
      image,
      bytes,
      kept: new Map(),
      resources,
      offset: 0,
      readAtMs: host.now(),
      isOutOfMemory: false,
    };
    const keep = (pages: readonly number[]) => this.#keep(snapshot, pages);
    this.#open.set(key, snapshot);
    resources.defer(() => void this.#open.delete(key));
    image.beforeWrite.add(keep);
    resources.defer(() => void image.beforeWrite.delete(keep));
    resources.use(onAbort(primary.signal, () => resources.dispose()));
    resources.use(host.every(idleMs, () => {
      if (host.now() - snapshot.readAtMs >= idleMs) resources.dispose();
    }));
    // A file is output too: it must not hold a commit that the next primary could lack.
    const checkpoint = await image.unsent.send();
    await primary.dropSavedBackup();
    return { bytes, checkpoint };
  }

  #keep(snapshot: Snapshot, pages: readonly number[]): void {
    const { kept, image, offset, bytes } = snapshot;
    const isUnread = (page: number) => page * pageBytes >= offset && page * pageBytes < bytes;
    const needed = pages.filter((it) => isUnread(it) && !kept.has(it));
    if (needed.length === 0) return;
    const total = this.#open.values().reduce((sum, it) => sum + it.kept.size, needed.length);
    snapshot.isOutOfMemory ||= total * pageBytes > this.#freeBytes();
    if (snapshot.isOutOfMemory) return kept.clear();
    for (const page of needed) {
      kept.set(page, image.bytes.slice(page * pageBytes, (page + 1) * pageBytes));
    }
  }

  /** Returns the next block, or no bytes if it is all zeros. */
  #read(key: string, offset: number): Uint8Array {
    const snapshot = this.#open.get(key);
    if (snapshot?.offset !== offset) {
      throw new MycnetError("unavailable", "the region has moved, or the save has stalled");
    }
    const { kept, image, bytes } = snapshot;
    if (snapshot.isOutOfMemory) {
      throw new MycnetError(
        "overloaded",
        `the primary of "${image.name}" has no memory for the pages that changed during the save`,
        {
          remedy: "Raise its node.memoryLimit, or save while there are fewer writes.",
        },
      );
    }
    snapshot.offset = Math.min(bytes, offset + blockBytes);
    snapshot.readAtMs = this.#host.now();
    const block = image.bytes.slice(offset, snapshot.offset);
    for (let at = 0; at < block.length; at += pageBytes) {
      const page = (offset + at) / pageBytes;
      const old = kept.get(page);
      if (old !== undefined) block.set(old, at);
      kept.delete(page);
    }
    return Buffer.compare(block, zeros.subarray(0, block.length)) === 0 ? new Uint8Array() : block;
  }
}
