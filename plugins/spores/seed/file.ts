/**
 * The seed file, which all nodes read and one writes.
 *
 * Its first spore names the history and holds the hash of the rest, so write access without a
 * signing key can neither add nor omit spores. If the file is invalid, readers use the rotating
 * copies `.1` to `.n`, and the writer replaces it. The writer never replaces the file of another
 * cluster, or of another history whose epoch is at least its own.
 */
import { encode } from "@mycnet/protocols/codec";
import { isNodeId } from "@mycnet/protocols/identity";
import {
  outranks,
  readSpore,
  type SignedSpore,
  type Spore,
  type SporeOutcome,
  type SporeRefusal,
} from "@mycnet/protocols/spore";
import { codeOf, type Host, type Spores } from "../../../core/mod.ts";
import { tryDecode } from "../../shared/encoding/decoding.ts";
import { hasher, type NetworkEntry, type NodeEntry } from "../kinds.ts";
import { type History, latestNodes, nodeDrafts, ofKind } from "../registry.ts";
import { sporesPerTurn } from "../resigner.ts";
import { isFormatTooNew } from "../../shared/storage/formats.ts";
import { isKeyMissing } from "../../shared/storage/record_cipher.ts";
import type { SeedStorage } from "./storage.ts";

interface SeedFileDependencies {
  readonly host: Host;
  readonly spores: Spores;
  readonly storage: SeedStorage;
  readonly cluster: string;
  readonly keep: number;
  readonly maxAgeMs: number;
}

/** How often the file is rewritten even if nothing has changed. */
const refreshMs = 3_600_000;

/** Whether a file failed to read for a reason that forbids replacing it. */
function isProtected(error: unknown): boolean {
  return isFormatTooNew(error) || isKeyMissing(error);
}

function contentsOf(spores: readonly SignedSpore[]): string {
  return hasher(encode(spores.map(([bytes, signature]) => [bytes, signature])));
}

/** Reads, verifies and writes the seed file and its copies. */
export class SeedFile {
  /** Why the file was rejected at the last read, if it was. */
  flaw: SporeRefusal | undefined;
  /**
   * The ids in a file that cannot be verified, as after all nodes were off for months. They only say
   * which address files to read, and those are verified.
   */
  unverifiedNodes: readonly string[] = [];
  readonly #dependencies: SeedFileDependencies;
  #isForeign = false;
  #isReencoded = false;
  /** The file's first spore. */
  #head: Spore | undefined;
  #written: { head: string; said: string; atMs: number } | undefined;

  constructor(dependencies: SeedFileDependencies) {
    this.#dependencies = dependencies;
  }

  /** Reports a file that is long overdue, which suggests that the elected writer is not working. */
  get neglect(): string | undefined {
    const ageMs = this.#dependencies.host.wallTime() - (this.#head?.clock ?? Infinity) / 1000;
    if (ageMs < 3 * refreshMs) return undefined;
    return `it has not been updated for ${Math.floor(ageMs / 3_600_000)} hours`;
  }

  /** Merges the file, or else its copies. */
  async read(signal: AbortSignal): Promise<SporeOutcome> {
    const { spores, storage, cluster } = this.#dependencies;
    const file = await storage.read("", signal).catch(async (error) => {
      await this.#readCopies(signal);
      throw error;
    });
    const head = readSpore(file?.[0], hasher);
    this.#head = head;
    this.#isForeign = head !== undefined && head.cluster !== cluster;
    this.flaw = file && this.#flawOf(file);
    this.unverifiedNodes = this.flaw === undefined || this.#isForeign ? [] : fullNodesIn(file!);
    if (file !== undefined && this.flaw === undefined) {
      this.#dropUnlistedWorkers(file);
      return await spores.merge("seed", file, storage.location);
    }
    const outcome = await this.#readCopies(signal);
    if (this.flaw !== undefined) outcome.refused.unshift(this.flaw);
    return outcome;
  }

  #dropUnlistedWorkers(file: readonly unknown[]): void {
    const { table } = this.#dependencies.spores;
    const listed = new Set(file.map((it) => readSpore(it, hasher)?.key));
    for (const [id, { type }] of latestNodes(table)) {
      if (type !== "sclerotia" && !listed.has(`node/${id}`)) table.drop("seed", `node/${id}`);
    }
  }

  /**
   * Writes the current state, unless the file that was just read already has it.
   * @param revision The coordination store's revision.
   * @returns The number of spores written.
   */
  async write({ id, epoch }: History, revision: number, signal: AbortSignal): Promise<number> {
    const { host, spores, storage, keep, maxAgeMs } = this.#dependencies;
    const drafts = nodeDrafts(spores.table);
    const said = hasher(encode([id, revision, drafts]));
    const last = this.#written;
    const stands = last?.said === said && last.head === this.#head?.hash &&
      this.flaw === undefined &&
      host.now() - last.atMs < Math.min(refreshMs, maxAgeMs / 2);
    if (stands || this.#isForeign) return 0;

    const expiresAt = host.wallTime() + maxAgeMs;
    const nodes: SignedSpore[] = [];
    for (const draft of drafts) {
      const count = nodes.push(spores.sign("seed", { ...draft, expiresAt }).signed);
      if (count % sporesPerTurn === 0) await host.barrier();
    }
    const serials = ofKind(spores.table, "network").map((it) =>
      (it.value as NetworkEntry).file?.serial ?? 0
    );
    const serial = Math.max(0, ...serials) + 1;
    const entry: NetworkEntry = { epoch, file: { serial, revision, contents: contentsOf(nodes) } };
    const head = spores.sign("seed", {
      kind: "network",
      subject: id,
      body: encode(entry),
      expiresAt,
    });
    const file = [head.signed, ...nodes];
    // A file has one chain. If the certificate was renewed meanwhile, the next round writes.
    if (new Set(file.slice(0, 2).map(([, , chain]) => hasher(encode(chain)))).size > 1) return 0;
    const copy = `.${(serial - 1) % keep + 1}`;
    // Another writer writes the copy first, and may have stopped before it replaced the file.
    const isKept = await storage.read(copy, signal).then(() => false, isProtected);
    if (!isKept) await storage.write(copy, file, signal);
    await storage.write("", file, signal);
    this.#written = { head: head.hash, said, atMs: host.now() };
    this.#head = head;
    this.flaw = undefined;
    await spores.merge("seed", file, storage.location);
    return file.length;
  }

  /** Converts the copies and address files to the configured form and key, once after the first write. */
  async reencode(signal: AbortSignal): Promise<void> {
    if (this.#isReencoded || this.#written === undefined) return;
    const { spores, storage, keep } = this.#dependencies;
    const copies = Array.from({ length: keep }, (_, at) => `.${at + 1}`);
    const addresses = [...latestNodes(spores.table)].filter(([, it]) => it.type === "sclerotia")
      .map(([id]) => `.at-${id}`);
    for (const suffix of [...copies, ...addresses]) {
      await storage.reencode(suffix, signal).catch((error) => {
        if (!isProtected(error)) throw error;
      });
    }
    this.#isReencoded = true;
  }

  async #readCopies(signal: AbortSignal): Promise<SporeOutcome> {
    const { spores, storage, keep } = this.#dependencies;
    const copies: SignedSpore[][] = [];
    for (let at = 1; at <= keep && !signal.aborted; at++) {
      const copy = await storage.read(`.${at}`, signal).catch((error) => {
        if (codeOf(error) === "timeout") throw error; // The others would take as long.
        return undefined;
      });
      if (copy !== undefined && this.#flawOf(copy) === undefined) copies.push(copy);
    }
    return await spores.merge("seed", copies.flat(), storage.location);
  }

  #flawOf([first, ...rest]: readonly SignedSpore[]): SporeRefusal | undefined {
    const { spores: { table, now }, cluster } = this.#dependencies;
    const head = readSpore(first, hasher);
    const no = (check: SporeRefusal["check"], reason: string) => (
      { key: head?.key ?? "", check, reason, isFault: check !== "temporal" }
    );
    if (head?.kind !== "network" || head.tier !== "seed") {
      return no("consistency", "it is incomplete or not a seed file");
    }
    if (head.cluster !== cluster) {
      return no("consistency", `it belongs to cluster "${head.cluster}"`);
    }
    const valid = table.validate(head, now);
    if ("check" in valid) return valid;
    if ((valid.value as NetworkEntry).file?.contents !== contentsOf(rest)) {
      return no("cryptographic", "its spores do not match the signed hash");
    }
    const known = table.tier("seed").get(head.key)?.spore;
    return known && outranks(known, head)
      ? no("temporal", "it is older than a version that was read earlier")
      : undefined;
  }
}

function fullNodesIn(file: readonly unknown[]): string[] {
  return file.flatMap((signed) => {
    const spore = readSpore(signed, hasher);
    if (spore?.kind !== "node" || !isNodeId(spore.subject)) return [];
    const entry = tryDecode(spore.body) as Partial<NodeEntry> | undefined;
    return entry?.type === "sclerotia" ? spore.subject : [];
  });
}
