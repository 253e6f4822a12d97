/** Checks that a WebAssembly engine keeps all of its state in its heap. */
import { inspect, isDeepStrictEqual } from "node:util";
import {
  type HostRegionOptions,
  inCleanContext,
  invalidOption,
  MycnetError,
  type PrimaryRegion,
  type RegionCallback,
  textOf,
} from "../../core/mod.ts";

/** The argument of `checkFailover`. */
export interface FailoverCheck<Call> {
  /** The options of the program's `hostRegion`. */
  readonly options: HostRegionOptions;
  /** Creates and attaches an instance, as the program does. Returns the function that calls it. */
  open(region: PrimaryRegion): Promise<(call: Call) => unknown> | ((call: Call) => unknown);
  /** The calls, in order. Their results must not depend on the time or on random numbers. */
  readonly calls: readonly Call[];
}

interface RegionHost {
  hostRegion(
    name: string,
    options: HostRegionOptions,
    run: RegionCallback<PrimaryRegion>,
  ): AsyncDisposable;
}

type Outcome = { readonly result: unknown } | { readonly error: string };

/** Makes the calls on one instance, and again with a move to the next node after each. */
export async function compareFailovers<Call>(
  nodes: readonly RegionHost[],
  check: FailoverCheck<Call>,
): Promise<void> {
  const { calls, open } = check;
  if (typeof open !== "function" || !Array.isArray(calls) || calls.length < 2) {
    throw invalidOption("checkFailover", "expected an `open` function, and at least two `calls`");
  }
  const expected: Outcome[] = [];
  while (expected.length < calls.length) {
    expected.push(...await runTerm(nodes[0], "undisturbed", check, calls.slice(expected.length)));
  }
  for (const [at, call] of calls.entries()) {
    const [found] = await runTerm(nodes[at % nodes.length], "moving", check, [call]);
    if (isDeepStrictEqual(found, expected[at])) continue;
    const message = `calls[${at}], ${inspect(call)}, gave ${inspect(found)} after a failover, ` +
      `but ${inspect(expected[at])} without one`;
    throw new MycnetError("conflict", message, {
      remedy: "The engine or the program keeps state outside the heap, such as JavaScript " +
        "objects or handles. Pass only plain values in, or use another engine.",
    });
  }
}

/** Makes calls on a new instance, until they are done or one has ended that instance. */
async function runTerm<Call>(
  node: RegionHost,
  name: string,
  { options, open }: FailoverCheck<Call>,
  calls: readonly Call[],
): Promise<Outcome[]> {
  const opened = Promise.withResolvers<{ region: PrimaryRegion; make(call: Call): unknown }>();
  await using _hosted = node.hostRegion(name, options, async (region) => {
    // Deno passes the async context of a dynamic import, as in an engine's loader, on to later tests.
    const opening = inCleanContext(() => Promise.try(open, region));
    await opening.then((make) => opened.resolve({ region, make }), opened.reject);
  });
  const { region, make } = await opened.promise;
  const outcomes: Outcome[] = [];
  for (const call of calls) {
    try {
      outcomes.push({ result: await make(call) });
    } catch (error) {
      outcomes.push({ error: textOf(error) });
    }
    if (region.signal.aborted) break;
  }
  return outcomes;
}
