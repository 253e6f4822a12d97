/** Modules that are imported only when a node needs them. */

/** Imports a module, once. */
export type LazyModule<M> = () => Promise<M>;

const declared: LazyModule<unknown>[] = [];

/**
 * Declares a lazy module. Call it at the top level of a file.
 * @param load a literal `import()`, so that `deno compile` and `deno bundle` find the module.
 */
export function lazyModule<M>(load: () => Promise<M>): LazyModule<M> {
  let loading: Promise<M> | undefined;
  const once = (): Promise<M> => loading ??= load();
  declared.push(once);
  return once;
}

/** Imports every lazy module, also those that they declare. A simulation cannot wait for files. */
export async function loadLazyModules(): Promise<void> {
  for (const load of declared) await load();
}
