/** The part of the `http-gateway` plugin that answers operators' calls. */
import { type AdminVisitor, MycnetError, requestIdHeader } from "../../../../core/mod.ts";
import type { HttpGatewayScope } from "./needs.ts";
import { callOptions } from "./call_options.ts";
import { type Caller, HttpCalls } from "./calls.ts";

function operator(visitor: AdminVisitor): Caller {
  return {
    name: visitor.name ?? "the operator",
    sees: () => true,
    options: callOptions,
    renewed() {
      if (visitor.administers) return this;
      throw new MycnetError("unauthenticated", "the token was revoked");
    },
  };
}

/** What the rest of the plugin uses of this part. */
export interface OperatorCalls {
  readonly calls: HttpCalls;
  answer(request: Request, visitor: AdminVisitor): Promise<Response>;
}

/** Starts the part. */
export function startCalls(scope: HttpGatewayScope): OperatorCalls {
  const { host, needs: { services }, config: limits } = scope;
  const calls = scope.own(new HttpCalls({ host, services, limits, namesNodes: true }));
  return {
    calls,
    async answer(request, visitor) {
      const requestId = host.id();
      const response = await calls.answer(request, operator(visitor), requestId);
      response.headers.set(requestIdHeader, requestId);
      return response;
    },
  };
}
