/** Lets an application's middleware decide on a WebSocket's stream, as on a request over HTTP. */
import { type Problem, problem } from "../../../shared/http/problem.ts";
import type { Peer } from "../public/access.ts";
import type { Opening } from "./connection.ts";

/**
 * Sends a stream's request through the application, which calls `answer` if it passes it on to the
 * gateway. Resolves with the application's response, and never rejects.
 */
export type Forward = (
  request: Request,
  peer: Peer,
  answer: (request: Request) => Promise<Response>,
) => Promise<Response>;

/** The gateway's answer to a stream's request, with its HTTP status. */
export type Answered = Opening & { readonly status: number };

/** The client then gets the application's own answer, which a socket cannot carry. */
const notPassedOn: Problem = {
  ...problem("not_acceptable", "the application has answered the request itself"),
  remedy: "Use HTTP.",
  mayHaveRun: false,
};
const withheld: Problem = {
  ...problem("permission_denied", "the application has replaced the gateway's answer"),
  mayHaveRun: true,
};

/**
 * Opens a stream if the application passes its request on, and lets the answer pass.
 * @param open answers the request as the application has left it. It never rejects.
 */
export async function openThrough(
  forward: (answer: Parameters<Forward>[2]) => Promise<Response>,
  open: (request: Request) => Promise<Answered>,
  requestId: string,
): Promise<Answered> {
  const refused = (reason: Problem): Answered => (
    { requestId, status: reason.status, refusal: JSON.stringify(reason) }
  );
  let answering: Promise<Answered> | undefined;
  const response = await forward(async (request) => {
    answering = open(request);
    const answered = await answering;
    return new Response(answered.stream ? null : answered.refusal, { status: answered.status });
  });
  response.body?.cancel().catch(() => {}); // The application may be reading it.
  const answered = await answering;
  if (answered === undefined) return refused(notPassedOn);
  if (answered.stream === undefined || response.ok) return answered;
  answered.stream.cancel();
  return refused(withheld);
}
