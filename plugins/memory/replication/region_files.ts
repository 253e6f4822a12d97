/**
 * Saves regions to files, and loads them.
 *
 * A load fills a new image on this node. Only when the whole file has passed its checks does one
 * write of the record make that image the primary, which fences any earlier holders.
 */
import { encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  anySignal,
  backOff,
  codeOf,
  hasTrait,
  type LoadRegionOptions,
  type MemorySpec,
  MycnetError,
  option,
  orAborted,
  type Primary,
  type SavedRegion,
  type SaveRegionOptions,
  textOf,
  validateStrictly,
} from "../../../core/mod.ts";
import { BackupWriter } from "../../shared/backup/file.ts";
import { blockBytes, regionFile } from "../../shared/backup/region_file.ts";
import { saveFile } from "../../shared/backup/save.ts";
import type { AuditSink } from "../../shared/node/audit.ts";
import type { ControlRequest } from "./control_messages.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import { headerOf } from "./heap_layout.ts";
import type { RegionImage } from "./image.ts";
import { ImageReader } from "./image_file.ts";
import { checkIsRegion, regionLost, type Regions } from "./regions.ts";
import type { ReplicaManager } from "./replica_manager.ts";

/** The backoff and the limit of attempts to replace a record that keeps changing. */
const retries = { initial: 50, cap: 1000, least: 0.5 };
const maxAttempts = 8;

const saveRules = { onProgress: option.function, signal: option.signal };
const loadRules = { ...saveRules, overwrite: option.boolean };
const snapshotSchema = z.object({ bytes: z.int(), checkpoint: z.int() });

/** A save that has begun. Disposal releases its snapshot. */
export interface Save extends Disposable {
  readonly header: SavedRegion;
  readonly writer: BackupWriter;
  readonly parts: AsyncGenerator<Uint8Array>;
}

/** Implements `node.saveRegion` and `node.loadRegion`. */
export class RegionFiles {
  readonly #dependencies: ReplicationDependencies;
  readonly #replicas: ReplicaManager;
  readonly #regions: Regions;
  readonly #auditLogs: Iterable<AuditSink>;
  readonly #stopping: AbortSignal;

  constructor(
    dependencies: ReplicationDependencies,
    replicas: ReplicaManager,
    regions: Regions,
    auditLogs: Iterable<AuditSink>,
    stopping: AbortSignal,
  ) {
    this.#dependencies = dependencies;
    this.#replicas = replicas;
    this.#regions = regions;
    this.#auditLogs = auditLogs;
    this.#stopping = stopping;
  }

  async save(
    name: string,
    to: string | WritableStream<Uint8Array>,
    options: SaveRegionOptions,
  ): Promise<SavedRegion> {
    validateStrictly("node.saveRegion", options, saveRules);
    if (typeof to !== "string" && !(to instanceof WritableStream)) {
      throw new MycnetError(
        "invalid_argument",
        "node.saveRegion: expected a path or a WritableStream",
      );
    }
    using save = await this.beginSave(name, options);
    const signal = anySignal(options.signal, this.#stopping);
    if (typeof to === "string") {
      await saveFile(to, save.parts, this.#dependencies.host.id(), regionFile);
    } else await orAborted(ReadableStream.from(save.parts).pipeTo(to, { signal }), signal);
    return save.header;
  }

  /** Takes a snapshot on the primary. @param token the admin token that has asked. */
  async beginSave(name: string, options: SaveRegionOptions, token?: string): Promise<Save> {
    const { host, ask } = this.#dependencies;
    const signal = anySignal(options.signal, this.#stopping);
    const node = await orAborted(this.#primaryOf(name), signal);
    const id = host.id();
    using failing = new DisposableStack();
    // If this is lost, the snapshot expires.
    failing.defer(() =>
      void ask(node, { do: "release", name, id }, this.#stopping).catch(() => {})
    );
    const askPrimary = (request: ControlRequest) => this.#askPrimary(node, request, signal);
    const { bytes, checkpoint } = snapshotSchema.parse(
      await askPrimary({ do: "snapshot", name, id }),
    );
    const header = { name, bytes, checkpoint, savedAt: host.wallTime() };
    const writer = new BackupWriter(host, regionFile);
    async function* parts(): AsyncGenerator<Uint8Array> {
      yield writer.start;
      yield writer.block({ bytes: encode(header), sessions: 0 });
      for (let offset = 0; offset < bytes; offset += blockBytes) {
        const block = await askPrimary({ do: "read", name, id, offset }) as Uint8Array;
        const size = Math.min(blockBytes, bytes - offset);
        yield writer.block({ bytes: block, sessions: size });
        options.onProgress?.(offset + size, bytes);
      }
      yield writer.end();
    }
    this.#audit(name, "saved the region", token);
    const snapshot = failing.move();
    return { header, writer, parts: parts(), [Symbol.dispose]: () => snapshot.dispose() };
  }

  /** @param token the admin token that has asked. */
  async load(
    name: string,
    from: string | AsyncIterable<Uint8Array>,
    options: LoadRegionOptions,
    token?: string,
  ): Promise<SavedRegion> {
    validateStrictly("node.loadRegion", options, loadRules);
    if (typeof from !== "string" && from?.[Symbol.asyncIterator] === undefined) {
      throw new MycnetError("invalid_argument", "node.loadRegion: expected a path or a stream");
    }
    const { overwrite = false, onProgress } = options;
    const signal = anySignal(options.signal, this.#stopping);
    const place = typeof from === "string" ? from : "the file";
    const chunks = typeof from === "string" ? fileChunks(from) : from;
    using reader = new ImageReader(this.#dependencies.host, chunks, place, signal);
    await using failing = new AsyncDisposableStack();
    const header = await reader.readHeader();
    const { spec } = this.#regions.check(name, { bytes: header.bytes });
    await this.#checkReplaceable(name, overwrite, signal);
    const image = failing.use(this.#regions.blank(spec));
    await reader.readBlocks(header, image.bytes, onProgress);
    const details = headerOf(image.bytes)?.version;
    const loaded = { ...spec, details, isLoaded: true };
    const primary = await this.#install(loaded, image, overwrite, signal);
    failing.move();
    this.#audit(name, "loaded the region", token);
    await primary.backed();
    return header;
  }

  async #primaryOf(name: string): Promise<string> {
    const found = await this.#replicas.find(name);
    checkIsRegion(found.record);
    if (await this.#replicas.isLost(found)) throw regionLost(name);
    return found.record.primary.node;
  }

  async #askPrimary(node: string, request: ControlRequest, signal: AbortSignal): Promise<unknown> {
    try {
      return await this.#dependencies.ask(node, request, signal);
    } catch (cause) {
      signal.throwIfAborted();
      if (hasTrait(cause, "permission_denied", "overloaded")) throw cause;
      const message = `cannot read region "${request.name}" from "${node}": ${textOf(cause)}`;
      throw new MycnetError("unavailable", message, { cause, remedy: "Save the region again." });
    }
  }

  async #checkReplaceable(name: string, overwrite: boolean, signal: AbortSignal): Promise<void> {
    const found = await this.#dependencies.records.read(name, signal);
    if (found.record === undefined) return;
    checkIsRegion(found.record);
    if (overwrite || await this.#replicas.isLost(found)) return;
    throw new MycnetError("already_exists", `region "${name}" exists; nothing was changed`, {
      remedy: "To replace its contents, pass --overwrite, or { overwrite: true } in code.",
    });
  }

  async #install(
    spec: MemorySpec,
    image: RegionImage,
    overwrite: boolean,
    signal: AbortSignal,
  ): Promise<Primary> {
    for (let attempt = 1;; attempt++) {
      signal.throwIfAborted();
      try {
        return await this.#replicas.create(spec, image, undefined, overwrite);
      } catch (error) {
        if (codeOf(error) !== "already_exists" || attempt === maxAttempts) throw error;
      }
      await this.#checkReplaceable(spec.name, overwrite, signal);
      await backOff(this.#dependencies.host, retries, attempt, signal);
    }
  }

  #audit(what: string, reason: string, token: string | undefined): void {
    const { id: node, type } = this.#dependencies.self;
    for (const log of this.#auditLogs) {
      log.note({ node, type, act: "hold", what, reason, allowed: true, token });
    }
  }
}

async function* fileChunks(path: string): AsyncGenerator<Uint8Array> {
  try {
    yield* (await Deno.open(path)).readable;
  } catch (cause) {
    const remedy = "Check the path, and that the node may read the file.";
    throw new MycnetError("not_found", `cannot read ${path}: ${textOf(cause)}`, { cause, remedy });
  }
}
