/** Lists the objects and the unfinished uploads of a prefix, page by page. */
import { MycnetError } from "../../../../core/mod.ts";
import type { S3Client, S3Request } from "./client.ts";
import { formatS3Url, type S3Location } from "./location.ts";
import { xmlElements, xmlText } from "./xml.ts";

/** A page has up to 1,000 entries. */
const maxPages = 1000;

/** An object in a listing. */
export interface ListedObject extends S3Location {
  readonly bytes: number;
  /** In ms since the epoch, or 0 if the store does not tell. */
  readonly modifiedAt: number;
}

/** A multipart upload that was neither completed nor aborted. */
export interface ListedUpload extends S3Location {
  readonly uploadId: string;
}

/** How one kind of listing is requested and continued. */
interface Listing {
  readonly action: string;
  readonly query: Readonly<Record<string, string>>;
  readonly root: string;
  readonly entry: string;
  /** For each query parameter of the next page, the element that has its value. */
  readonly markers: Readonly<Record<string, string>>;
}

const listObjectsV2: Listing = {
  action: "list",
  query: { "list-type": "2", "delimiter": "/" },
  root: "ListBucketResult",
  entry: "Contents",
  markers: { "continuation-token": "NextContinuationToken" },
};

const listMultipartUploads: Listing = {
  action: "list the uploads of",
  query: { uploads: "" },
  root: "ListMultipartUploadsResult",
  entry: "Upload",
  markers: { "key-marker": "NextKeyMarker", "upload-id-marker": "NextUploadIdMarker" },
};

/** Yields the objects whose key starts with `prefix.key` and has no further slash. */
export async function* listObjects(
  client: S3Client,
  prefix: S3Location,
  signal: AbortSignal,
): AsyncGenerator<ListedObject> {
  for await (const entry of entriesOf(client, listObjectsV2, prefix, signal)) {
    yield {
      bucket: prefix.bucket,
      key: xmlText(entry, "Key") ?? "",
      bytes: Number(xmlText(entry, "Size")),
      modifiedAt: Date.parse(xmlText(entry, "LastModified") ?? "") || 0,
    };
  }
}

/** Yields the unfinished uploads whose key starts with `prefix.key`. */
export async function* listUploads(
  client: S3Client,
  prefix: S3Location,
  signal: AbortSignal,
): AsyncGenerator<ListedUpload> {
  for await (const entry of entriesOf(client, listMultipartUploads, prefix, signal)) {
    const key = xmlText(entry, "Key");
    const uploadId = xmlText(entry, "UploadId");
    // Aborting with an empty id could delete the object itself.
    if (key && uploadId) yield { bucket: prefix.bucket, key, uploadId };
  }
}

async function* entriesOf(
  client: S3Client,
  listing: Listing,
  prefix: S3Location,
  signal: AbortSignal,
): AsyncGenerator<string> {
  let markers: Record<string, string> = {};
  for (let page = 0; page < maxPages; page++) {
    const request: S3Request = {
      action: listing.action,
      method: "GET",
      location: { bucket: prefix.bucket, key: "" },
      query: { ...listing.query, prefix: prefix.key, ...markers },
      expect: listing.root,
      signal,
    };
    const { text } = await client.send(request);
    yield* xmlElements(text, listing.entry);
    if (xmlText(text, "IsTruncated") !== "true") return;
    const next = markersIn(text, listing);
    if (Object.entries(next).every(([name, value]) => markers[name] === value)) {
      throw client.failure(request, "sent a truncated listing with no next page");
    }
    markers = next;
  }
  const message = `the listing of ${formatS3Url(prefix)} has more than ${maxPages} pages`;
  throw new MycnetError("too_large", message, { remedy: "Give backups a prefix of their own." });
}

function markersIn(page: string, listing: Listing): Record<string, string> {
  const markers: Record<string, string> = {};
  for (const [parameter, element] of Object.entries(listing.markers)) {
    const value = xmlText(page, element);
    if (value) markers[parameter] = value;
  }
  return markers;
}
