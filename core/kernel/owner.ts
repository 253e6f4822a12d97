/** How a registration, such as a served service, learns who owns it. It is not public. */
import type { ReloadGuard } from "./reload_guard.ts";

/** A plugin that has passed a registration to `own`, or the program. */
export interface Owner {
  /** The id of its plugin. */
  readonly id: string;
  /** Protects the owner from reloads until the result is disposed of, unless it is stopping. */
  guard(guard: ReloadGuard): AsyncDisposable | undefined;
}

/** The key of the method that tells a registration its owner. */
export const setOwner: unique symbol = Symbol.for("mycnet.setOwner");

/** Tells a resource its owner, if it is a registration. */
export function adopt(resource: object, owner: Owner): void {
  (resource as { [setOwner]?(owner: Owner): void })[setOwner]?.(owner);
}
