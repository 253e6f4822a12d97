/**
 * The request with which a caller waits for places on a full server. It is an exchange of the type
 * `service.call`, and its response is the number of places that the server has reserved.
 */
import { z } from "zod";
import { tryDecode } from "../../shared/encoding/decoding.ts";

/** The route of the request. It is sent only to a server that has a `concurrency`. */
export const placesRoute = "mycnet.places/request";

/** The body of the request. */
export interface PlaceRequest {
  /** The method, as `service/method`. */
  readonly route: string;
  /** The most places to reserve. With 0, the server answers at once. */
  readonly wanted: number;
  /** Tells the requests of one caller apart. */
  readonly id: number;
  /** Gives back places that were reserved for an earlier request. */
  readonly unused?: UnusedPlaces | undefined;
}

/** Places that a caller does not need. */
export interface UnusedPlaces {
  /** The id of the request for which they were reserved. */
  readonly id: number;
  readonly count: number;
}

const requestSchema = z.lazy(() =>
  z.object({
    route: z.string(),
    wanted: z.int().min(0),
    id: z.int(),
    unused: z.object({ id: z.int(), count: z.int().min(0) }).optional(),
  })
);

/** Decodes a request. Returns undefined if it is malformed. */
export function decodePlaceRequest(body: Uint8Array): PlaceRequest | undefined {
  return requestSchema.safeParse(tryDecode(body)).data;
}
