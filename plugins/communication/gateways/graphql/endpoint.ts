/** GraphQL over HTTP: authorization, limits and error masking. */
import { getOperationAST, GraphQLError } from "graphql";
import { createLRUCache, createYoga, type Plugin } from "graphql-yoga";
import { invalidFields, limitBody, readBodyText } from "../../../shared/http/body.ts";
import { eventHeaders } from "../../../shared/http/event_stream.ts";
import { problemOf } from "../../../shared/http/problem.ts";
import {
  type AdminRoutes,
  type AdminVisitor,
  errorFields,
  FairShareQuota,
  MycnetError,
  parseJsonInput,
  RateLimitedLogger,
  textOf,
} from "../../../../core/mod.ts";
import { type CostLimits, parseWithin } from "./cost.ts";
import { clusterSchema, type Context, type Sources } from "./schema.ts";

const maxBodyBytes = 64 * 1024;
/** How many parsed documents are kept. */
const cache = { max: 32 };

/** Passes errors in the document through, and reports other errors as the REST routes do. */
function maskError(error: unknown, log: RateLimitedLogger): GraphQLError {
  let cause = error;
  while (cause instanceof GraphQLError && cause.originalError) cause = cause.originalError;
  if (cause instanceof GraphQLError) return error as GraphQLError;
  const { status, code, detail, remedy } = problemOf(cause);
  if (status === 500) log.say("error", "A GraphQL request failed", errorFields(cause));
  const { nodes, path } = error as Partial<GraphQLError>;
  return new GraphQLError(detail, { nodes, path, extensions: { code, remedy } });
}

/** Opens subscriptions. Each counts against the quota from its first read. */
function subscriber(
  places: FairShareQuota,
  visitor: AdminVisitor,
  ends: () => AbortSignal[],
): Context["subscribe"] {
  return (source) => {
    const name = visitor.name!;
    const left = new AbortController();
    const signal = AbortSignal.any([left.signal, ...ends()]);
    const items = (async function* () {
      if (!places.take(name)) {
        const remedy = "Close some subscriptions, or raise maxSubscriptions.";
        throw new MycnetError("overloaded", "too many subscriptions are open", { remedy });
      }
      try {
        for await (const item of source(signal)) {
          if (visitor.name !== name) {
            throw new MycnetError("unauthenticated", "the token was revoked");
          }
          yield item;
        }
      } catch (error) {
        if (!signal.aborted) throw error;
      } finally {
        places.give(name);
      }
    })();
    return {
      [Symbol.asyncIterator]: () => ({
        next: () => items.next(),
        return() {
          left.abort(); // A waiting generator would otherwise notice only at its next item.
          return items.return();
        },
      }),
    };
  };
}

/**
 * Gives Yoga's event streams our headers. Its `content-encoding: none` is not a valid HTTP coding.
 */
const streamHeaders: Plugin = {
  onResponse({ response: { headers } }) {
    if (headers.get("content-type") !== eventHeaders["content-type"]) return;
    headers.delete("content-encoding");
    for (const [name, value] of Object.entries(eventHeaders)) headers.set(name, value);
  },
};

/** Refuses malformed JSON in the URL, which Yoga reports as its own failure. */
function checkParameters({ searchParams }: URL): void {
  for (const field of ["variables", "extensions"]) {
    try {
      parseJsonInput(searchParams.get(field) || "null");
    } catch (error) {
      throw invalidFields([{ field, message: `is not valid JSON: ${textOf(error)}` }]);
    }
  }
}

/** The request with its body in UTF-8, the only encoding that Yoga reads correctly. */
async function checkedRequest(request: Request): Promise<Request> {
  if (request.method === "GET") checkParameters(new URL(request.url));
  if (request.body === null) return request;
  const { url, method, signal } = request;
  const headers = new Headers(request.headers);
  headers.delete("content-length");
  const body = new TextEncoder().encode(await readBodyText(request));
  return new Request(url, { method, headers, signal, body });
}

/** Creates the request handler. Subscriptions complete when `stopping` aborts. */
export function endpoint(
  sources: Sources,
  limits: CostLimits & { readonly maxSubscriptions: number },
  stopping: AbortSignal,
): AdminRoutes["fetch"] {
  const schema = clusterSchema(sources);
  const log = new RateLimitedLogger(sources.host);
  const places = new FairShareQuota(limits.maxSubscriptions);
  const guard: Plugin<Context> = {
    onParse: ({ setParseFn }) => setParseFn((source) => parseWithin(schema, source, limits)),
    onExecute({ args: { document, operationName, contextValue } }) {
      if (contextValue.visitor.administers) return;
      if (getOperationAST(document, operationName)?.operation !== "mutation") return;
      throw new GraphQLError("mutations require a token with the operate scope", {
        extensions: { code: "permission_denied", http: { status: 403 } },
      });
    },
  };
  const yoga = createYoga<Context>({
    schema,
    plugins: [guard, streamHeaders],
    maskedErrors: { maskError: (error) => maskError(error, log) },
    parserAndValidationCache: {
      documentCache: createLRUCache(cache),
      errorCache: createLRUCache(cache),
    },
    cors: false,
    graphiql: false, // It would load scripts from another origin.
    landingPage: false,
    logging: false,
    maxRequestBodySize: false, // Bounded below, without a stream where the length is declared.
    multipart: false,
  });
  return async (request, visitor) =>
    await yoga.fetch(await checkedRequest(limitBody(request, maxBodyBytes)), {
      visitor,
      subscribe: subscriber(places, visitor, () => [stopping, request.signal]),
    });
}
