/** Ties what a callback registers with a node, such as a service, to the callback's term. */
import { AsyncLocalStorage } from "node:async_hooks";
import { MycnetError } from "../kernel/errors.ts";

const storage = new AsyncLocalStorage<RegistrationScope>();

/** Collects the registrations of a callback and its continuations. Disposal ends them. */
export class RegistrationScope implements AsyncDisposable {
  readonly registrations: Set<AsyncDisposable> = new Set();
  #ending: Promise<void> | undefined;

  /** Returns the scope of the running code, if any. @throws `closed` if it has ended. */
  static current(): RegistrationScope | undefined {
    const scope = storage.getStore();
    if (scope === undefined || scope.#ending === undefined) return scope;
    throw new MycnetError("closed", "a callback cannot register anything after its term has ended");
  }

  run<T>(callback: () => T): T {
    return storage.run(this, callback);
  }

  /** Ends the registrations, newest first. Repeated calls return the same promise. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#ending ??= this.#end();
  }

  async #end(): Promise<void> {
    await using stack = new AsyncDisposableStack();
    for (const registration of this.registrations) stack.use(registration);
  }
}
