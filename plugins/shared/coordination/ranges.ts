/** Key and prefix ranges for an engine that only reads and watches whole tables. */
import { inRange, selectEntries } from "@mycnet/protocols/coordination/ranges";
import { type Coordination, withMembers } from "../../../core/mod.ts";

type Reader = Pick<Coordination, "read" | "watch" | "supportsRanges">;

/** Returns an engine that supports ranges, by filtering if `engine` does not. */
export function withRanges<E extends Reader>(engine: E): E {
  if (engine.supportsRanges) return engine;
  const ranged: Reader = {
    supportsRanges: true,
    async read(table, options = {}) {
      const { revision, entries } = await engine.read(table, options);
      return { revision, entries: selectEntries(entries, options) };
    },
    async *watch(table, signal, range = {}) {
      for await (const news of engine.watch(table, signal)) {
        const entries = news.entries.filter((it) => inRange(range, it.key));
        if (news.kind === "view" || entries.length > 0) yield { ...news, entries } as typeof news;
      }
    },
  };
  return withMembers<E>(engine, {}, ranged as Partial<E>);
}
