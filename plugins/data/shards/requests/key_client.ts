/** The clients of single keys. The services layer routes and retries their calls. */
import {
  bindSession,
  checkSessionType,
  type KeyedClient,
  type Services,
  type SessionClient,
  type SessionDefinition,
  type Sessions,
} from "../../../../core/mod.ts";
import type { ProgramClientOptions } from "../../../../core/node/program.ts";

const keyed: ProgramClientOptions = { keyed: true };
const clients = new WeakMap<Services, WeakMap<SessionDefinition, KeyedClient>>();

/** Returns the `session` function of the sessions capability. */
export function sessionClients(services: Services): Sessions["session"] {
  return (definition, key) => transactionClient(services, definition, key, undefined);
}

/** Returns a client of one session whose calls have `SessionCall.transaction` set. */
export function transactionClient<D extends SessionDefinition>(
  services: Services,
  definition: D,
  key: string,
  transaction: string | undefined,
): SessionClient<D> {
  let ofServices = clients.get(services);
  if (ofServices === undefined) {
    ofServices = new WeakMap();
    clients.set(services, ofServices);
  }
  let client = ofServices.get(definition);
  if (client === undefined) {
    checkSessionType("session", definition);
    client = services.client(definition, keyed) as KeyedClient;
    ofServices.set(definition, client);
  }
  return bindSession(client, { key, transaction }) as SessionClient<D>;
}
