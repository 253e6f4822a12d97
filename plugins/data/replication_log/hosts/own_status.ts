/**
 * The status that a node sends in its pings: its release, its disk, its load and its logs. See
 * host_monitor.ts.
 */
import { crc32 } from "node:zlib";
import { encode } from "@mycnet/protocols/codec";
import { currentRelease } from "../../../shared/node/release.ts";

/** A node's report on one of its working logs. */
export type OwnState = "up" | "stopping" | "leaving";

/** A longer ping is replaced by its checksum, since compressing it would be most of an idle host's work. */
const maxPingBytes = 512;

/** A hosted log, as the status needs it. */
export interface ReportedLog {
  /** Undefined while the log does not work. */
  readonly announced: OwnState | undefined;
  readonly definition: { readonly version: number };
  /** The host's options that affect reads. They are settled before the log is announced. */
  readonly readOptions: string;
}

/** Encodes this node's status. */
export class OwnStatus {
  /** True while the free space of the disk is below its reserve. */
  isDiskShort = false;
  /** True while this process has little CPU time to spare. */
  isBusy = false;
  readonly #hosted: ReadonlyMap<string, ReportedLog>;
  /** The last periodic ping, and the version of each log at that time. */
  #periodic: { readonly body: Uint8Array; readonly versions: readonly number[] } | undefined;

  constructor(hosted: ReadonlyMap<string, ReportedLog>) {
    this.#hosted = hosted;
  }

  /** True if no log works on this node. */
  get isEmpty(): boolean {
    return this.#hosted.values().every((it) => it.announced === undefined);
  }

  /** Call this when the state of a log has changed. */
  changed(): void {
    this.#periodic = undefined;
  }

  /** Returns the whole status. @param ping asks the receiver for its own status. */
  encode(ping: boolean): Uint8Array {
    const hosted = [...this.#hosted];
    const logs = hosted.flatMap(([name, it]) => it.announced ? [[name, it.announced]] : []);
    const versions = hosted.map(([name, it]) => [name, it.definition.version]);
    const readOptions = hosted.flatMap(([name, it]) =>
      it.readOptions ? [[name, it.readOptions]] : []
    );
    const disk = this.isDiskShort && { isDiskShort: true };
    const load = this.isBusy && { isBusy: true };
    return encode({ ping, release: currentRelease, logs, versions, readOptions, ...disk, ...load });
  }

  /** Returns the ping of a tick. A receiver that does not know its checksum asks for all of it. */
  periodicPing(): Uint8Array {
    const versions: number[] = [];
    for (const it of this.#hosted.values()) versions.push(it.definition.version);
    const last = this.#periodic;
    const isUnchanged = last?.versions.length === versions.length &&
      last.versions.every((it, at) => it === versions[at]);
    if (isUnchanged) return last.body;
    const whole = this.encode(true);
    const isTooLong = whole.length > maxPingBytes;
    this.#periodic = { body: isTooLong ? encode({ checksum: crc32(whole) }) : whole, versions };
    return this.#periodic.body;
  }
}
