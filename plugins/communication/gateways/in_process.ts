/** A gateway without a port or authentication, through which a test calls as one client. */
import {
  clientMetadata,
  type GatewayClient,
  type Host,
  requestIdHeader,
  type Services,
} from "../../../core/mod.ts";
import { usualDrainMs } from "../../../core/node/drain.ts";
import { callOptions } from "./http/call_options.ts";
import { type Caller, HttpCalls } from "./http/calls.ts";
import type { Config } from "./public/config.ts";

/**
 * Returns a `fetch` function that answers as a public gateway would, if it listed every name.
 * @param current returns the node's services, which a reload may replace.
 * @param stopped ends the gateway's timers, which a test's sanitizer would report.
 */
export function inProcessGateway(
  host: Host,
  current: () => Services,
  config: Config,
  client: GatewayClient,
  stopped: Promise<void>,
): (url: string, init: RequestInit) => Promise<Response> {
  const gateways = new WeakMap<Services, HttpCalls>();
  const open = (services: Services): HttpCalls => {
    const limits = { ...config, drainTimeout: config.drainTimeout ?? usualDrainMs };
    const calls = new HttpCalls({ host, services, limits, namesNodes: false });
    void stopped.then(() => calls.drain(Promise.resolve()));
    return calls;
  };
  const caller: Caller = {
    name: client.name,
    settings: config,
    sees: () => true,
    publishes: (subject) => !subject.includes("/"),
    renewed: () => caller,
    options(headers) {
      const options = callOptions(headers);
      const metadata = { ...options.metadata, ...clientMetadata(client) };
      return { ...options, metadata };
    },
  };
  return async (url, init) => {
    const calls = gateways.getOrInsertComputed(current(), open);
    const requestId = host.id();
    const response = await calls.answer(new Request(url, init), caller, requestId);
    response.headers.set(requestIdHeader, requestId);
    return response;
  };
}
