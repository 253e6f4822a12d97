/**
 * Reduces a plan to the changes that stop no protected plugin (see reload_guard.ts).
 *
 * A protected plugin stays in the plan with its providers, and gets those changed fields that it
 * accepts while running. All other changes to it are reported as pending.
 */
import { textOf } from "@mycnet/protocols/text";
import { isPlain, sameRaw, valueAt, withValue } from "./config.ts";
import type { Instance } from "./instance.ts";
import { type PreparedEntry, startOrder } from "./plan.ts";
import type { LiveList, Slot } from "./plugin.ts";
import { type PendingChange, type ReloadGuard, reloadGuards } from "./reload_guard.ts";

/** The instances that must keep running, each with the reason. */
export type Protection = ReadonlyMap<Instance, string>;

type Path = readonly string[];

/**
 * Finds the instances that hold something now, and all that they depend on.
 * @param expectsWorkToEnd true to leave out the handlers that are running.
 */
export function findProtected(
  wanted: readonly PreparedEntry[],
  running: readonly Instance[],
  live: <T>(token: Slot<T>) => LiveList<T>,
  expectsWorkToEnd: boolean,
): Protection {
  const found = new Map<Instance, string>();
  const guards = live(reloadGuards).entries();
  const protectUsed = ({ uses = [] }: ReloadGuard, reason: string): void => {
    for (const { plugin } of uses.flatMap((it) => live(it).entries())) protect(plugin, reason);
  };
  const protect = (id: string, reason: string): void => {
    const instance = running.find((it) => it.id === id);
    if (instance === undefined || found.has(instance)) return;
    found.set(instance, reason);
    for (const provider of instance.providers) protect(provider.id, reason);
    for (const { plugin, value: guard } of guards) {
      if (plugin === id && guard.holds === undefined) protectUsed(guard, reason);
    }
  };
  // Consumers first, because their reasons mean most to the application.
  for (const { plugin, value: guard } of guards.toReversed()) {
    if (guard.isRunningWork && expectsWorkToEnd) continue;
    if (guard.allowsRestart && keepsRunning(running.find((it) => it.id === plugin), wanted)) {
      continue;
    }
    const reason = reasonOf(plugin, guard);
    if (reason === undefined) continue;
    protect(plugin, reason);
    protectUsed(guard, reason);
  }
  return found;
}

/** Whether a plan still has a plugin, and a provider of each capability that it uses. */
function keepsRunning(instance: Instance | undefined, wanted: readonly PreparedEntry[]): boolean {
  if (instance === undefined || !wanted.some((it) => instance.isInstanceOf(it))) return false;
  const provided = new Set(wanted.map((it) => it.plugin.provides.id));
  return [...instance.providers].every((it) => provided.has(it.plugin.provides.id));
}

/** A guard that throws protects its plugin, because it cannot rule out a loss. */
function reasonOf(id: string, guard: ReloadGuard): string | undefined {
  try {
    const held = guard.holds?.();
    return held ? `"${id}" holds ${held}` : undefined;
  } catch (error) {
    return `the reload guard of "${id}" failed: ${textOf(error)}`;
  }
}

/** The part of a plan that can be applied now. */
export interface ReducedPlan {
  readonly plan: readonly PreparedEntry[];
  readonly pending: readonly PendingChange[];
}

/**
 * Reconfigures the protected instances as far as they accept, and returns a plan that keeps them.
 * @param inEffect the entries of the present configuration.
 * @throws `plugin_setup_failed` if one of them finds its configuration invalid.
 */
export function reducePlan(
  wanted: readonly PreparedEntry[],
  inEffect: readonly PreparedEntry[],
  protection: Protection,
): ReducedPlan {
  const entries = new Map(wanted.map((it) => [it.id, it]));
  const pending: PendingChange[] = [];
  for (const [id, reason] of deferredPlugins(wanted, inEffect, protection)) {
    const current = inEffect.find((it) => it.id === id);
    const { path } = current ?? entries.get(id)!;
    // The configuration of a plugin with `use` is one level below its entry.
    pending.push(pendingChange(path.at(-2) === id ? path.slice(0, -1) : path, reason));
    if (current === undefined) entries.delete(id);
    else entries.set(id, current);
  }
  for (const [instance, reason] of protection) {
    const entry = entries.get(instance.id)!;
    for (const field of reconfigurePartly(instance, entry)) {
      pending.push(pendingChange([...entry.path, ...field], reason));
    }
    entries.set(instance.id, instance.entry);
  }
  return { plan: pending.length === 0 ? wanted : startOrder([...entries.values()]), pending };
}

function pendingChange(fullPath: Path, reason: string): PendingChange {
  const path = fullPath[0] === "mycnet" ? fullPath.slice(1) : fullPath;
  return { key: path.join("."), path, reason };
}

/** Returns the ids of the plugins that cannot be added, removed or replaced now, with reasons. */
function deferredPlugins(
  wanted: readonly PreparedEntry[],
  inEffect: readonly PreparedEntry[],
  protection: Protection,
): Map<string, string> {
  const deferred = new Map<string, string>();
  const added = wanted.filter(({ id, plugin }) =>
    !inEffect.some((it) => it.id === id && it.plugin === plugin)
  );
  for (const [instance, reason] of protection) {
    const isRemoved = !wanted.some((it) => instance.isInstanceOf(it));
    if (isRemoved) deferred.set(instance.id, reason);
    for (const { id, plugin: { provides } } of added) {
      const isSuccessor = isRemoved && provides.id === instance.plugin.provides.id;
      if (isSuccessor || dependsOn(instance.entry, provides.id)) deferred.set(id, reason);
    }
  }
  // Providers precede their consumers, so one pass finds the indirect ones too.
  for (const entry of added) {
    const awaited = added.find((it) =>
      deferred.has(it.id) && dependsOn(entry, it.plugin.provides.id)
    );
    if (awaited !== undefined) deferred.set(entry.id, deferred.get(awaited.id)!);
  }
  return deferred;
}

function dependsOn({ plugin }: PreparedEntry, capability: string): boolean {
  return Object.values(plugin.needs).some((it) => it.arity !== "live" && it.id === capability);
}

/** Applies the changed fields that a running instance accepts, and returns the others. */
function reconfigurePartly(instance: Instance, wanted: PreparedEntry): Path[] {
  if (instance.runs(wanted) || instance.offer(wanted, wanted)) return [];
  const entryWith = (fields: readonly Path[]): PreparedEntry | undefined => {
    let { raw } = instance.entry;
    for (const field of fields) raw = withValue(raw, field, valueAt(wanted.raw, field));
    const parsed = wanted.plugin.parse(raw);
    return parsed.ok ? { ...wanted, raw, config: parsed.value } : undefined;
  };
  const accepts = (entry: PreparedEntry | undefined): boolean =>
    entry !== undefined && instance.offer(entry, wanted);
  const declined: Path[] = [];
  /** Fields that the schema allows only together with others. */
  const coupled: Path[] = [];
  const split = (parent: Path): void => {
    const keys = changedKeys(valueAt(instance.entry.raw, parent), valueAt(wanted.raw, parent));
    if (keys.length === 0) declined.push(parent);
    for (const field of keys.map((key) => [...parent, key])) {
      const entry = entryWith([field]);
      if (entry === undefined) coupled.push(field);
      else if (!accepts(entry)) split(field);
    }
  };
  split([]);
  if (coupled.length > 0 && !accepts(entryWith(coupled))) declined.push(...coupled);
  return declined;
}

/** Lists the keys in which two objects differ. Other values have none. */
function changedKeys(before: unknown = {}, after: unknown = {}): string[] {
  if (!isPlain(before) || !isPlain(after)) return [];
  return Object.keys({ ...before, ...after }).filter((key) => !sameRaw(before[key], after[key]));
}
