/** Service clients that a program can keep across reloads of its node. */
import {
  type CallOptions,
  CancellableIterator,
  defaultTimeoutMs,
  type KeyedClient,
  parseDuration,
  type ServiceDefinition,
  type Services,
  sourceOnDemand,
} from "../mod.ts";
import type { Program, ProgramClientOptions, TakeOver } from "./program.ts";

/** Creates a client that survives reloads. */
export function programClient(
  program: Program,
  definition: ServiceDefinition,
  options?: ProgramClientOptions,
): KeyedClient {
  type Functions = Record<string, (...args: unknown[]) => unknown>;
  let layer: Services | undefined;
  let made: Functions;
  const current = (running: Services): Functions => {
    if (layer === running) return made;
    const own: ProgramClientOptions = { ...options, takeOver };
    made = running.client(definition, own) as Functions;
    layer = running;
    return made;
  };
  /** Makes the call after the reload, with its remaining timeout. */
  const later = async (name: string, args: unknown[], spentMs = 0): Promise<unknown> => {
    const { timeout, stream, upload } = definition.methods[name];
    const at = upload === undefined ? 1 : 2;
    const usual = timeout ?? (stream === undefined ? defaultTimeoutMs : undefined);
    const given = args[at] as CallOptions | undefined;
    // An upload's usual timeout limits only the time without progress.
    const whole = given?.timeout ?? options?.timeout ?? (upload === undefined ? usual : undefined);
    const left = whole === undefined
      ? undefined
      : Math.max(1, parseDuration(whole, "timeout") - spentMs);
    const then = [...args];
    then[at] = await program.reloaded({ ...given, timeout: left });
    return await client[name](...then);
  };
  // Handles a call that was waiting for a link or a server when the reload started.
  const takeOver: TakeOver = (name, args, spentMs) =>
    program.reloading ? later(name, args, spentMs) : undefined;
  const client: Functions = {};
  for (const [name, { stream }] of Object.entries(definition.methods)) {
    client[name] = (...args) => {
      const { running } = program;
      if (running !== undefined) return current(running.services)[name](...args);
      // Errors must surface in the promise or the iterator, not synchronously.
      if (stream === undefined) return later(name, args);
      const items = () => later(name, args) as Promise<AsyncIterable<unknown>>;
      return new CancellableIterator(sourceOnDemand(items));
    };
  }
  return client;
}
