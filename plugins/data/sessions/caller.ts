/** The part of the plugin that reads whole shards, and calls sessions in transactions. */
import { Deadlines, sessionBranches, type Sessions } from "../../../core/mod.ts";
import { QueryAdmission } from "../../shared/queries/query_admission.ts";
import { type ClientDependencies, type OpenClient, shardOpener } from "./data/client.ts";
import { collectionOf } from "./collection.ts";
import { transactionalSessions } from "./participant/branches.ts";
import type { SessionsScope } from "./plugin.ts";

/** A node's access to the shards of session types. */
export interface SessionCaller extends Required<Pick<Sessions, "collection">> {
  readonly open: OpenClient;
}

/** Starts the part. */
export function startCaller(
  { host, needs, signal, contribute, own }: SessionsScope,
  admission: QueryAdmission,
  answerLocally: ClientDependencies["answerLocally"],
): SessionCaller {
  const { services, log } = needs;
  const deadlines = own(new Deadlines(host));
  const open = shardOpener({ ...needs, host, deadlines, signal, answerLocally });
  contribute(sessionBranches, transactionalSessions({ host, services, log }));
  return {
    open,
    collection: (definition, partition) => collectionOf(open, admission, definition, partition),
  };
}
