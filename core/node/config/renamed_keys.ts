/** Configuration keys of earlier releases that have moved to another plugin. */
import { z } from "zod";
import { boundedInt, type Entry, isRecord, type Logger, requiredDuration } from "../../mod.ts";

/** Where a key of `plugins.services` went. A number outside the successor's range is clamped. */
const successors = {
  directoryInterval: { plugin: "latent", key: "interval", least: 0, most: Infinity },
  recordTtl: { plugin: "spores", key: "ttl", least: 0, most: Infinity },
  maxRecords: { plugin: "spores", key: "maxRecords", least: 1, most: 500_000 },
  maxDirectoryBytes: { plugin: "spores", key: "maxBytes", least: 262_144, most: Infinity },
} as const;

type OldKey = keyof typeof successors;

function replacementOf(key: OldKey): string {
  return `plugins.${successors[key].plugin}.${successors[key].key}`;
}

function deprecated<T extends z.ZodType>(key: OldKey, schema: T): z.ZodOptional<T> {
  const description = `Deprecated: use \`${replacementOf(key)}\`.`;
  return schema.optional().meta({ description, deprecated: true });
}

/** The old keys, for the schema of `plugins.services`. */
export const renamedServicesKeys = {
  directoryInterval: deprecated("directoryInterval", requiredDuration({ minMs: 100 })),
  recordTtl: deprecated("recordTtl", requiredDuration({ minMs: 1000 })),
  maxRecords: deprecated("maxRecords", boundedInt(1, 1_000_000)),
  maxDirectoryBytes: deprecated("maxDirectoryBytes", boundedInt(65_536)),
};

function oldKeysIn(config: unknown): OldKey[] {
  const keys = Object.keys(successors) as OldKey[];
  return isRecord(config) ? keys.filter((key) => config[key] !== undefined) : [];
}

/** Gives the value of each old key to its successor, unless the successor is set too. */
export function withRenamedKeys<E extends Entry>(entries: readonly E[]): E[] {
  const old = Object(entries.find(({ id }) => id === "services")?.config);
  // A wrong value is reported once, under the name that the user wrote.
  const keys = oldKeysIn(old).filter((key) => renamedServicesKeys[key].safeParse(old[key]).success);
  return entries.map((entry) => {
    const inherited = keys.filter((it) => successors[it].plugin === entry.id).map((it) => {
      const { key, least, most } = successors[it];
      const value: unknown = old[it];
      return [key, typeof value === "number" ? Math.min(Math.max(value, least), most) : value];
    });
    if (inherited.length === 0 || !isRecord(entry.config)) return entry;
    return { ...entry, config: { ...Object.fromEntries(inherited), ...entry.config } };
  });
}

/** Warns about each old key in the configuration of `services` that is not yet in `warned`. */
export function warnOfRenamedKeys(config: unknown, warned: Set<string>, log: Logger): void {
  for (const key of oldKeysIn(config).filter((it) => !warned.has(it))) {
    warned.add(key);
    log.warn(`plugins.services.${key} is deprecated: use ${replacementOf(key)}.`);
  }
}
