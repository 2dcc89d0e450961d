import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import Foundation
import HTTPTypes

/// The routes that store and serve files.
enum FileRoutes {
    static let all: [Route] = [
        Route(
            method: .post, path: "/api/files", scope: .contribute,
            operation: Operation(
                id: "storeFile",
                summary: "Upload a file of up to \(Limits.fileBytes) bytes. It can then be downloaded from any node.",
                parameters: [
                    .query("name", ["type": "string", "minLength": 1], "The file name to use for downloads."),
                    .ttlQueryParameter(defaultDescription: "a day"),
                    Operation.Parameter(
                        name: "Apus-Lease", location: "header", schema: ["type": "string"],
                        description:
                            "The lease of a running task. The file then belongs to that task, and is backed up and deleted with it. "
                            + "Ignored until all nodes support it, in which case `task` in the response is null."),
                ], acceptsRawBytes: true,
                responses: [
                    .init(
                        status: 201, description: "The file was stored. The Location header has its URL.",
                        schema: "File")
                ],
                problems: [
                    .contentTooLarge, .unsupportedMediaType, .invalidInput, .full, .unavailable,
                    .diskFull, .malformedHeader, .leaseLost,
                ]),
            handler: { try await $0.handleUploadFile($1) }),
        Route(
            method: .get, path: "/api/files/{id}", scope: .task, patternCheck: .task,
            operation: Operation(
                id: "getFile", summary: "Download a file.", parameters: [.id],
                responses: [.init(status: 200, description: "The file's contents.", schema: nil, mediaType: "*/*")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.handleDownloadFile($1) }),
    ]
}

extension API {
    /// Handles `POST /api/files`.
    func handleUploadFile(_ request: APIRequest) async throws -> Response {
        let query = try request.parseQuery(allowing: ["name", "ttl"])
        let lifetime = try parseTTLMilliseconds(from: query, default: 86_400_000)
        if let name = query["name"], !(1...Limits.keyBytes).contains(name.utf8.count) {
            throw Problem.invalid(at: "?name", "must be 1 to \(Limits.keyBytes) bytes long, got \(name.utf8.count)")
        }
        if let coding = request.headers[.contentEncoding], coding.lowercased() != "identity" {
            throw Problem(
                .unsupportedMediaType, "Content-Encoding \(quoted(coding)) is not supported; send the file without it")
        }
        guard request.body.count <= Limits.fileBytes else { throw Problem.contentTooLarge(maxBytes: Limits.fileBytes) }
        var file = StoredFile(request.body, name: query["name"])
        // The form content type is ignored, because curl sends it by default for any body.
        if let type = request.headers[.contentType], type != "application/x-www-form-urlencoded" {
            guard Self.isMediaType(type) else {
                throw Problem.invalid(at: "Content-Type", "must be a media type such as image/png, got \(quoted(type))")
            }
            file.contentType = type
        }

        let attached = try await createTaskFile(file, lifetime: lifetime, forLeaseIn: request.headers)
        let outcome =
            if let attached { await service.storeFile(file, asResultOf: attached.file) } else {
                await service.storeFile(file, retentionMilliseconds: lifetime, submittedBy: caller?.token.name)
            }
        let (id, _) = try requireValueStored(outcome)
        let expiresAt = Timestamp(milliseconds: clock().milliseconds + Int64(lifetime))
        return jsonResponse(
            FileDocument(id: id, file, expiresAt: expiresAt, task: attached?.task), status: .created,
            headers: [.location: "/api/files/\(id)"])
    }

    /// Creates the file's task if the request names a lease. Returns nil if the file must be stored on its own.
    private func createTaskFile(_ file: StoredFile, lifetime: UInt64, forLeaseIn headers: HTTPFields)
        async throws(Problem)
        -> (file: TaskID, task: TaskID)?
    {
        guard let text = headers[.apusLease] else { return nil }
        guard let lease = WorkerLease(text) else {
            throw .malformedHeader(.apusLease, detail: "must be a lease ID returned by POST /api/leases")
        }
        let spec = file.taskSpec(retentionMilliseconds: lifetime, submittedBy: caller?.token.name)
        switch await service.workers.createFile(spec, for: lease) {
        case .created(let id): return (id, lease.attempt.id)
        case .stop(let reason): throw .leaseNoLongerValid(lease, reason: reason)
        case .full:
            throw .unavailable("the owner of task \(lease.attempt.id) has no capacity for a file; try again")
        case nil: throw .unavailable("the owner of task \(lease.attempt.id) is unreachable; try again")
        }
    }

    private static func isMediaType(_ text: String) -> Bool {
        text.utf8.count <= Limits.keyBytes && text.contains("/") && text.utf8.allSatisfy { (0x20..<0x7F).contains($0) }
    }

    /// Handles `GET /api/files/{id}`. The file is served as an attachment, because an HTML file displayed inline would
    /// run with the dashboard's privileges.
    func handleDownloadFile(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let unknown = Problem(.notFound, "file \(id) not found; the ID is wrong, or the file has expired", id: id)
        let gone = Problem(.resultExpired, "file \(id) is no longer stored", id: id)
        let file = try await mapLookupErrors(forTask: id, ifUnknown: unknown, ifNoLongerStored: gone) {
            try await service.storedFile(id) { [client = request.client] bytes in
                await client.tryReserveResponseBytes(2 * bytes)
            }
        }
        let name = file.name.map { "; filename*=UTF-8''\($0.urlEscaped)" }
        let headers: HTTPFields = [
            .contentType: Self.isMediaType(file.contentType) ? file.contentType : StoredFile([]).contentType,
            .contentDisposition: "attachment" + (name ?? ""), .contentSecurityPolicy: "sandbox",
            .xContentTypeOptions: "nosniff",
        ]
        return Response(status: .ok, headers: headers, body: file.bytes)
    }
}
