/**
 * Registers a consumer of the change feed. Many nodes may register the same one, so they hold an
 * election, and only the winner runs it. A stop or a plugin's restart waits for its running
 * handler.
 */
import {
  type Candidacy,
  type ChangeHandler,
  checkSessionType,
  type Consumer,
  type FollowOptions,
  holders,
  invalidOption,
  option,
  type SessionDefinition,
  validateStrictly,
} from "../../../../core/mod.ts";
import { checkName } from "../../../shared/coordination/names.ts";
import { missingPlugin } from "../../../shared/node/missing_plugin.ts";
import { guardOwner, runningWork } from "../../../shared/node/owner_guard.ts";
import { RunningHandlers } from "../../../shared/node/running_handlers.ts";
import type { Follower } from "./follower.ts";
import type { HistoryScope } from "./scope.ts";

/** Implements `Sessions.follow`. */
export function registerConsumer(
  { host, needs, contribute }: HistoryScope,
  follower: Follower,
  definition: SessionDefinition,
  given: Consumer,
): AsyncDisposable {
  const election = `follow/${definition.name}/${given.name}`;
  checkName(election);
  const [locks] = needs.locks;
  if (locks === undefined) {
    throw missingPlugin("mycnet.locks", "node.follow needs the mycnet.locks plugin");
  }
  const handlers = new RunningHandlers(host);
  const consumer: Consumer = {
    ...given,
    ...(given.onListed && { onListed: handlers.track(given.onListed) }),
    ...(given.onResumed && { onResumed: handlers.track(given.onResumed) }),
    handler: handlers.track(given.handler),
  };
  const owner = needs.identity.self.id;
  const drains = (): boolean => needs.control?.draining ?? false;
  let candidacy: Candidacy | undefined;
  // The node runs for election again whenever the coordination plugin restarts.
  const elections = needs.engines.each((engine) => {
    const contender = { engine, owner, drains };
    candidacy = locks.elect(contender, election, (it) => follower.follow(definition, consumer, it));
    return candidacy;
  });
  const withdraw = async (): Promise<void> => await candidacy?.[Symbol.asyncDispose]();
  const holder = contribute(holders, handlers.holder(withdraw));
  return guardOwner(
    {
      async [Symbol.asyncDispose]() {
        const withdrawn = withdraw();
        handlers[Symbol.dispose]();
        await Promise.all([
          withdrawn,
          elections[Symbol.asyncDispose](),
          holder[Symbol.asyncDispose](),
        ]);
      },
    },
    runningWork(() =>
      handlers.isRunning ? `a running batch of the consumer "${given.name}"` : undefined
    ),
    handlers.gate.addOwner,
  );
}

/** Checks the arguments of `follow`. @throws `invalid_argument`. */
export function checkConsumer(
  definition: SessionDefinition,
  name: string,
  handler: ChangeHandler<never>,
  options: FollowOptions,
): void {
  checkSessionType("node.follow", definition);
  const invalid = (problem: string): Error => invalidOption("node.follow", problem);
  if (definition.session.history === undefined) {
    throw invalid(`define ${definition.name} with a history, such as history: "7d"`);
  }
  if (typeof name !== "string" || !/^[\w.-]{1,80}$/.test(name)) {
    throw invalid('the name must be 1 to 80 letters, digits, "_", "." or "-"');
  }
  if (typeof handler !== "function") throw invalid("the handler must be a function");
  validateStrictly<FollowOptions>("node.follow", options, {
    onListed: option.function,
    onResumed: option.function,
    timeout: option.duration,
  });
}
