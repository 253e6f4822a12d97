/** Publishes the presence entries of this node. */
import { Buffer } from "node:buffer";
import {
  type Host,
  LazyTimer,
  MycnetError,
  sporeChanged,
  type Spores,
} from "../../../../core/mod.ts";
import { presenceStore } from "../../../shared/stores/latent_tables.ts";
import { encodePage, entryId, heartbeatMs, maxRowBytes, pageRows, type Row } from "./page.ts";
import type { Roster } from "./roster.ts";

/** The least time between two versions of a page, in ms. Gossip forwards ten a second. */
const batchMs = 200;

interface Page {
  readonly subject: string;
  rows: readonly Row[];
}

/** An entry in a page of this node. */
export interface TrackedRow {
  readonly id: string;
  update(value: Uint8Array): void;
  remove(): void;
}

/** Packs entries into pages, and publishes the changed pages in batches. */
export class Tracker implements Disposable {
  /** Why some changes are unpublished. They are retried with each heartbeat. */
  failure: unknown;
  readonly #host: Host;
  readonly #spores: () => Spores;
  readonly #self: string;
  readonly #roster: Roster;
  readonly #stop = new DisposableStack();
  readonly #timer: LazyTimer;
  readonly #pages = new Map<string, Page>();
  readonly #withRoom = new Set<Page>();
  readonly #unpublished = new Set<Page>();
  #serial: number;
  #flushedMs = -Infinity;

  constructor(host: Host, spores: () => Spores, self: string, roster: Roster) {
    this.#host = host;
    this.#spores = spores;
    this.#self = self;
    this.#roster = roster;
    this.#serial = Math.floor(host.random() * 2 ** 48); // Apart from those of earlier runs.
    this.#timer = this.#stop.use(new LazyTimer(host, () => this.#flush()));
    this.#stop.use(host.on(sporeChanged, ({ held: { spore }, gone }) => {
      const page = this.#pages.get(spore.subject);
      if (page === undefined) return;
      // A change of policy drops a page. It is replaced by a version that peers have kept while
      // this node's table was without it.
      const isCurrent = !gone && Buffer.compare(spore.body, encodePage(page.rows)) === 0;
      if (!isCurrent) this.#setRows(page, page.rows);
    }));
  }

  /** See `Presence.track`. */
  add(topic: string, key: string, value: Uint8Array): TrackedRow {
    if (this.#stop.disposed) throw new MycnetError("closed", "this node is stopping");
    if (this.failure !== undefined) throw this.failure;
    const serial = this.#serial++;
    const row = checkedRow({ serial, topic, key, value });
    const page = this.#withRoom.values().next().value ?? this.#addPage();
    this.#setRows(page, [...page.rows, row]);
    const replaceBy = (...rows: Row[]): void => {
      const at = page.rows.findIndex((it) => it.serial === serial);
      if (at >= 0) this.#setRows(page, page.rows.toSpliced(at, 1, ...rows));
    };
    return {
      id: entryId(this.#self, serial),
      update: (value) => replaceBy(checkedRow({ ...row, value })),
      remove: () => replaceBy(),
    };
  }

  /** Publishes all pages again. */
  republish(): void {
    if (this.#stop.disposed) return;
    for (const page of this.#pages.values()) this.#setRows(page, page.rows);
  }

  /** Ends all entries. */
  [Symbol.dispose](): void {
    if (this.#stop.disposed) return;
    for (const page of this.#pages.values()) if (page.rows.length > 0) this.#setRows(page, []);
    this.#flush();
    this.#stop.dispose();
  }

  /** Publishes the page at once, so that the caller learns of a lack of room or permission. */
  #addPage(): Page {
    const page = { subject: `${presenceStore}/${this.#self}/${this.#pages.size}`, rows: [] };
    this.#publish(page);
    this.#pages.set(page.subject, page);
    return page;
  }

  #setRows(page: Page, rows: readonly Row[]): void {
    this.#roster.replace(this.#self, page.rows, rows);
    page.rows = rows;
    if (rows.length < pageRows) this.#withRoom.add(page);
    else this.#withRoom.delete(page);
    this.#unpublished.add(page);
    this.#timer.by(this.#flushedMs + batchMs);
  }

  #flush(): void {
    if (this.#unpublished.size === 0) {
      const heartbeat = this.#pages.values().find((it) => it.rows.length > 0);
      if (heartbeat === undefined) return;
      this.#unpublished.add(heartbeat);
    }
    this.#flushedMs = this.#host.now();
    this.failure = undefined;
    for (const page of this.#unpublished) {
      try {
        this.#publish(page);
        this.#unpublished.delete(page);
      } catch (error) {
        this.failure = error;
      }
    }
    this.#timer.by(this.#flushedMs + heartbeatMs);
  }

  #publish({ subject, rows }: Page): void {
    this.#spores().publish({ kind: "store", subject, body: encodePage(rows), bound: true });
  }
}

function checkedRow(row: Row): Row {
  checkRowSize(row);
  return row;
}

/** @throws `too_large`. */
export function checkRowSize(row: Pick<Row, "topic" | "key" | "value">): void {
  const bytes = Buffer.byteLength(row.key) + row.value.length;
  if (bytes <= maxRowBytes) return;
  const message = `an entry of "${row.topic}" has ${bytes} bytes; the limit is ${maxRowBytes}`;
  throw new MycnetError("too_large", message);
}
