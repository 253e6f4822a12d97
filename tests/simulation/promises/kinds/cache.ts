/** A kind of work that a user's plugin adds, through public imports alone. */
import { z } from "zod";
import { caches, defineCache } from "../../../../examples/cache/api.ts";
import plugin from "../../../../examples/cache/plugin.ts";
import { type Kind, schemaOf } from "./adapter.ts";

export const cacheLoad: Kind = {
  name: "cache load",
  guarantee: "at least once",
  plugins(names) {
    // Entries expire at once, since a hit would hide that work was repeated.
    const lifetimes = names.map((name) => [name, { expireAfter: 1 }]);
    return { cache: { use: plugin, config: { caches: Object.fromEntries(lifetimes) } } };
  },
  define(name, version) {
    const cache = defineCache(name, {
      version,
      input: schemaOf(version),
      value: z.null(),
      key: ({ id }) => id,
    });
    return {
      serve: (node, run) =>
        node.with(caches, (it) => it.serve(cache, (input) => run(input).then(() => null))),
      submit: (node, input, options) => node.get(caches).get(cache, input, options),
    };
  },
};
