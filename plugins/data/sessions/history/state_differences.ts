/** Says which fields of a state have changed. */

/** A changed field. Its path is empty if the state was created, deleted or is no object. */
export interface FieldChange {
  readonly path: string;
  readonly before?: unknown;
  readonly after?: unknown;
}

/** Compares two states in their JSON form. */
export function changedFields(before: unknown, after: unknown, path = ""): FieldChange[] {
  if (JSON.stringify(before) === JSON.stringify(after)) return [];
  if (!hasFields(before) || !hasFields(after)) return [{ path, before, after }];
  const old = new Map(Object.entries(before));
  const current = new Map(Object.entries(after));
  const names = new Set([...old.keys(), ...current.keys()]);
  return [...names].flatMap((name) =>
    changedFields(old.get(name), current.get(name), path ? `${path}.${name}` : name)
  );
}

/** False for a wrapper such as `{"$date": …}`, which is one value. */
function hasFields(value: unknown): value is object {
  return typeof value === "object" && value !== null && !Object.keys(value)[0]?.startsWith("$");
}
