// The kinds of work that a worker on Node.js serves to callers on Deno.
import { job, workflowStep } from "../../../simulation/promises/kinds/background.ts";
import {
  messageKind,
  request,
  topic,
  transfer,
} from "../../../simulation/promises/kinds/messages.ts";
import { serviceCall, stream, upload } from "../../../simulation/promises/kinds/services.ts";
import { sessionCall, tableOperation, timer } from "../../../simulation/promises/kinds/sessions.ts";

export const sampledKinds = [
  serviceCall,
  stream,
  upload,
  request,
  messageKind("high"),
  messageKind("guaranteed"),
  topic,
  transfer,
  sessionCall,
  tableOperation,
  timer,
  job,
  workflowStep,
].map((kind) => ({ kind, name: `main-${kind.name.replace(" ", "-")}` }));
