/** A stand-in for S3 that keeps nothing. Simulated nodes have no real folder for their backups. */
import { providePlugin, s3Credentials } from "../../../plugin.ts";
import { sleep } from "../queues/fixture.ts";

// A simulation does not wait for a module to load.
import "../../../plugins/data/backups/bucket.ts";

/** Returns the plugins for scheduled backups that go to the bucket. */
export function backupsToBucket(schedule: string): object {
  const keys = { accessKeyId: "id", secretAccessKey: "secret" };
  const s3 = { endpoint: "http://bucket.test", insecure: true };
  return {
    "mycnet.backups": { schedule, folder: "s3://acme", s3 },
    keys: { use: providePlugin("keys", s3Credentials, () => Promise.resolve(keys)) },
  };
}

const emptyHash = () => Promise.resolve(new ArrayBuffer(32));

/** Signs requests in place of `crypto.subtle`, which is not simulated. The bucket checks nothing. */
export const fakeSubtle = { importKey: emptyHash, sign: emptyHash, digest: emptyHash };

export class Bucket {
  refuses = false;
  delayMs = 0;

  async answer(query: string, signal?: AbortSignal): Promise<Response> {
    await sleep(this.delayMs, signal);
    if (this.refuses) {
      return new Response("<Error><Code>AccessDenied</Code></Error>", { status: 403 });
    }
    const element = query.includes("uploads") ? "ListMultipartUploadsResult" : "ListBucketResult";
    return new Response(`<${element}></${element}>`);
  }
}
