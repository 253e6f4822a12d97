/** Hosts one build of SQLite in a region, and moves its database to the next build. */
import { CallError, defineService, type Node, type PrimaryRegion } from "@mycnet/runtime";
import type { Sqlite3Static } from "@sqlite.org/sqlite-wasm";
import { z } from "zod";
import { Engine } from "./engine.ts";

/** Served by the one database that is open, so callers do not change with an upgrade. */
export const sql = defineService("sql", {
  version: 1,
  methods: { run: { input: z.string(), output: z.array(z.array(z.unknown())) } },
});

/** Returns the service for upgrades, which has the name of its region. */
export function upgrades(name: string) {
  const range = z.object({ first: z.int().min(1), count: z.int().min(1).max(chunkPages) });
  return defineService(name, {
    version: 1,
    methods: {
      /** Copies the previous database and replaces it. Returns the number of pages. */
      import: { input: z.null(), output: z.int() },
      /** Stops serving `sql`, and returns the number of pages. */
      seal: { input: z.null(), output: z.int(), idempotent: true },
      export: { input: range, output: z.array(z.base64()), idempotent: true },
      /** Records that the next database has every page, and may serve from now on. */
      retire: { input: z.null(), output: z.void(), idempotent: true },
      /** Serves `sql` again, after an import that has failed. A retired database needs "force". */
      unseal: { input: z.literal("force").nullable(), output: z.void() },
    },
  });
}

/** A build of SQLite, and its region. */
export interface Build {
  readonly name: string;
  readonly version: string;
  readonly load: () => Promise<Sqlite3Static>;
  /** The URL of its `.wasm` file. */
  readonly wasm: string;
  /** The region whose database it waits to import. */
  readonly previous?: string;
}

const bytes = 256 * 2 ** 20;
/** The rest of the region is for SQLite's rollback journal and its other needs. */
const databaseBytes = 0.78 * bytes;
const chunkPages = 64;
const phases = { open: 0, sealed: 1, importing: 2, retired: 3 };

export function hostDatabase(node: Node, build: Build): void {
  const { name, version, load, wasm } = build;
  const module = Deno.readFileSync(new URL(wasm));
  const options = { bytes, version, module, requireBackup: true };
  node.hostRegion(name, options, async (region) => {
    const engine = new Engine(await load(), region, databaseBytes);
    return serveDatabase(node, build, region, engine);
  });
}

function serveDatabase(
  node: Node,
  { name, previous }: Build,
  region: PrimaryRegion,
  engine: Engine,
): AsyncDisposable {
  const phase = new Uint8Array(region.bytes.buffer, 4, 1); // After the engine's pointer.
  if (engine.isNew && previous !== undefined) phase[0] = phases.importing;
  let serving: AsyncDisposable | undefined;
  let isCopying = false;

  function serveIfOpen(): void {
    if (phase[0] !== phases.open || region.signal.aborted) return;
    serving ??= node.serve(sql, { run: (text) => region.run(() => engine.execute(text)) });
  }

  async function stopServing(): Promise<void> {
    await serving?.[Symbol.asyncDispose]();
    serving = undefined;
  }

  function expectPhase(...expected: (keyof typeof phases)[]): void {
    if (expected.some((it) => phases[it] === phase[0])) return;
    throw new CallError("conflict", `database "${name}" is not ${expected.join(" or ")}`);
  }

  async function copyFrom(source: string): Promise<number> {
    const old = node.client(upgrades(source));
    const total = await old.seal(null);
    await region.run(() => engine.beginImport());
    for (let last = total; last > 0; last -= chunkPages) {
      const count = Math.min(chunkPages, last);
      const first = last - count + 1;
      const pages = (await old.export({ first, count })).map((it) => Uint8Array.fromBase64(it));
      await region.run(() => engine.importPages(first, pages));
    }
    await old.retire(null); // Fails if it was unsealed meanwhile, so two never serve at once.
    return total;
  }

  node.serve(upgrades(name), {
    async import() {
      expectPhase("importing");
      if (previous === undefined) throw new CallError("conflict", "`previous` is not set");
      if (isCopying) throw new CallError("conflict", "an import is running");
      isCopying = true;
      try {
        const total = await copyFrom(previous);
        await region.run(() => {
          engine.finishImport();
          phase[0] = phases.open;
        });
        serveIfOpen();
        return total;
      } finally {
        isCopying = false;
      }
    },
    async seal() {
      expectPhase("open", "sealed", "retired");
      await stopServing();
      return await region.run(() => {
        if (phase[0] === phases.open) phase[0] = phases.sealed;
        return engine.pageCount;
      });
    },
    export: ({ first, count }) =>
      region.run(() => {
        expectPhase("sealed", "retired");
        return engine.exportPages(first, count).map((it) => it.toBase64());
      }, { useReserve: true }),
    retire: () =>
      region.run(() => {
        expectPhase("sealed", "retired");
        phase[0] = phases.retired;
      }),
    async unseal(force) {
      await region.run(() => {
        if (force === null) expectPhase("open", "sealed");
        else expectPhase("open", "sealed", "retired");
        phase[0] = phases.open;
      });
      serveIfOpen();
    },
  });
  serveIfOpen();
  return { [Symbol.asyncDispose]: stopServing };
}
