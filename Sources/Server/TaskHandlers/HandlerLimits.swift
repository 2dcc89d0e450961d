import ApusPrimitives

/// Bounds of the built-in handlers. Each has a test that meets it.
enum HandlerLimits {
    /// `sleep`, in seconds (a day).
    static let sleepSeconds: Double = 86_400
    /// `fail` with `times`.
    static let failures = 1000
    /// A file of run records; a run that would go beyond fails.
    static let recordFileBytes = 16 << 20

    /// Components of a path under the work folder.
    static let pathComponents = 16
    /// A file that is read as a whole.
    static let inputFileBytes = 32 << 20

    /// Payloads up to here are looked through in a few microseconds.
    static let inlinePayloadBytes = 4096

    /// Jobs that wait for a thread of the offload pool, or have one.
    static let offloadedJobs = 256

    /// `for_each`: between its tries to add one part of a group.
    static let batchRetryDelays: [Duration] = [50, 100, 200, 400, 800, 1600, 3200, 6400].map { .milliseconds($0) }
    /// The header that tells an endpoint what its task has waited for: half of what common servers take.
    static let awaitedHeaderBytes = 4096

    /// Recipients of one email, all kinds together.
    static let recipients = 100
    static let attachments = 32
    static let customHeaders = 32
    /// A subject, or the value of a custom header.
    static let headerBytes = 2000
    /// A display name, or the name of an attached file.
    static let displayNameBytes = 255
    /// A finished message: what most mail servers take at most is ten times that.
    static let messageBytes = 4 << 20

    /// For each answer of a mail server, and for the last one, by which it takes a message (RFC 5321, section 4.5.3.2). Who gives
    /// up before that sends the mail again, though it is delivered.
    static let mailReplyTimeout = Duration.seconds(300)
    static let mailFinalReplyTimeout = Duration.seconds(600)

    /// Of an answer to a request: what comes after that is not read.
    static let responseBytes = 512 << 10
    /// Of the result that tells of it: an answer that takes more as a JSON text is told in base64.
    static let httpResultBytes = 1 << 20
    /// Names and values of an answer's headers that are kept.
    static let responseHeaderBytes = 16 << 10
    /// Of an answer, in the error that tells of it.
    static let quotedResponseBytes = 200
    /// Tasks that a node posts to endpoints at a time.
    static let concurrentEndpointRequests = 64
    /// How often a node looks which types have an endpoint.
    static let endpointInterval = Duration.seconds(1)
    /// How long a node that leaves waits for their answers.
    static let endpointShutdownTimeout = Duration.seconds(10)
    static let requestHeaders = 64
    static let expectedStatuses = 32
    static let redirects = 5
    /// That are in force at a time.
    static let webhookSecrets = 8

    /// The file of a secret, and the file `allow`.
    static let secretBytes = 64 << 10
    static let secretNameBytes = 100
    /// A header of a request that has a secret: signed tokens are long.
    static let secretHeaderBytes = 8 << 10
    /// Shorter secrets are not masked: they would be found in what only looks like them.
    static let minMaskedSecretBytes = 8

    /// Secrets in the environment of a program.
    static let programVariables = 16
    /// Of a program of the operator.
    static let programArguments = 100
    /// What it says of its progress: a checkpoint, and what stands around it.
    static let programLineBytes = 16 << 10
    static let programLines = 100
    /// How often one that waits for its turn looks whether its task is still wanted, in seconds.
    static let programCancellationPollSeconds = 0.25
    /// It has so long to end before it is killed: less than the node waits for a handler.
    static let programGracePeriod = Duration.seconds(3)
    /// A task waits so long for a program that is being written.
    static let programBusyTimeout = Duration.seconds(5)

    /// Rows that are kept at a time; CSV of any size is gone through.
    static let dataRows = 500_000
    static let dataColumns = 1000
    /// Cells that are kept at a time: what bounds the memory of one task (24 bytes each and the longer texts).
    static let dataCells = 2_000_000
    /// One record of CSV.
    static let recordBytes = 16 << 20
    /// A text is read in chunks: an even number of bytes.
    static let inputChunkBytes = 256 << 10
    /// Records by which the delimiter is found, in so many bytes.
    static let dialectRecords = 20
    static let dialectBytes = 64 << 10
    static let skippedLines = 1000
    static let dataGroups = 50_000
    /// Different cells of a column that a message names.
    static let exampleCells = 5
    /// Clauses of one list of a query: filters, aggregates, sort keys, columns to select or to group by.
    static let dataClauses = 100

    /// Pixels of an image as stored; more is refused before anything is decoded.
    static let inputPixels = 64_000_000
    /// Pixels of an image as written.
    static let outputPixels = 16_000_000
    /// Width or height of an image as written.
    static let outputSide = 8192
    /// An encoded image that may be returned inside a result: with base64's third more it stays below
    /// `Limits.resultBytes`.
    static let inlineImageBytes = 700 << 10
}
