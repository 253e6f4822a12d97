/** Every kind of work, in the order of the manual. */
import type { Kind } from "./adapter.ts";
import { cronJob, job, workflowStep } from "./background.ts";
import { cacheLoad } from "./cache.ts";
import { messageKind, request, topic, transfer } from "./messages.ts";
import { regionCall, serviceCall, stream, upload } from "./services.ts";
import { feedConsumer, sessionCall, tableOperation, timer } from "./sessions.ts";

export const kinds: readonly Kind[] = [
  serviceCall,
  stream,
  upload,
  request,
  messageKind("best-effort"),
  messageKind("high"),
  messageKind("guaranteed"),
  topic,
  transfer,
  sessionCall,
  tableOperation,
  timer,
  job,
  workflowStep,
  cronJob,
  feedConsumer,
  regionCall,
  cacheLoad,
];
