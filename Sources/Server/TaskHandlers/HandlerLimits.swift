/// The limits of the built-in handlers. Each limit has a test that reaches it.
enum HandlerLimits {
    /// The maximum duration of a `sleep` task (one day).
    static let sleepSeconds: Double = 86_400
    /// The maximum value of the `times` field in the payload of the built-in `fail` task type.
    static let failures = 1000
    /// The maximum size of the file in which test tasks record their runs (`RunRecord`). A run that would exceed the
    /// size fails.
    static let recordFileBytes = 16 << 20

    /// The maximum number of components in a path inside the work directory.
    static let pathComponents = 16
    /// The maximum size of a file that is read into memory as a whole.
    static let inputFileBytes = 32 << 20

    /// The maximum payload size of a `noop` or `echo` task that runs directly on the event loop. Scanning such a
    /// payload takes a few microseconds.
    static let inlinePayloadBytes = 4096

    /// The maximum number of queued and running jobs in `OffloadPool`, which runs the blocking work of handlers.
    static let offloadedJobs = 256
    /// How often a job that waits for memory checks whether it fits or was cancelled.
    static let memoryPollSeconds = 0.005
    /// The estimated size from which a job returns its memory to the operating system when it ends.
    static let trimmedJobBytes = 16 << 20
    /// The estimated memory of a `data` task, per byte of input. Input beyond `inputFileBytes` is streamed.
    static let dataBytesPerInputByte = 8
    /// The estimated memory of an `image` task, per pixel of its input and its output.
    static let imageBytesPerPixel = 4

    /// The delays between retries when a `for_each` task fails to add a batch of tasks to a workflow group.
    static let batchRetryDelays: [Duration] = [50, 100, 200, 400, 800, 1600, 3200, 6400].map { .milliseconds($0) }
    /// The maximum size of the `Apus-Awaited` header, which is half the header size that common servers accept.
    static let awaitedHeaderBytes = 4096

    /// The maximum number of recipients of one email, counting To, Cc and Bcc.
    static let recipients = 100
    static let attachments = 32
    static let customHeaders = 32
    /// The maximum size of an email subject, or of a custom header value in an email or HTTP request.
    static let headerBytes = 2000
    /// The maximum size of a display name or an attachment's file name.
    static let displayNameBytes = 255
    /// The maximum size of an encoded email message. Most mail servers accept up to ten times as much.
    static let messageBytes = 4 << 20

    /// The timeout for each SMTP reply except the final one. The final reply, which accepts the message, has the longer
    /// `mailFinalReplyTimeout` (RFC 5321, section 4.5.3.2), because giving up early would resend a delivered message.
    static let mailReplyTimeout = Duration.seconds(300)
    static let mailFinalReplyTimeout = Duration.seconds(600)

    /// The maximum number of bytes read from an HTTP response body.
    static let responseBytes = 512 << 10
    /// The maximum size of an `http` task's result. A body that would exceed it as a JSON string is returned in base64.
    static let httpResultBytes = 1 << 20
    /// The maximum total size of the response header names and values in an `http` task's result.
    static let responseHeaderBytes = 16 << 10
    /// The maximum number of response body bytes quoted in an error message.
    static let quotedResponseBytes = 200
    /// The maximum number of tasks that a node posts to endpoints concurrently.
    static let concurrentEndpointRequests = 64
    /// How often a node checks which task types have an endpoint.
    static let endpointInterval = Duration.seconds(1)
    static let requestHeaders = 64
    static let expectedStatuses = 32
    static let redirects = 5
    /// The maximum number of webhook secrets that are active at the same time.
    static let webhookSecrets = 8

    /// The maximum size of a file in the secrets directory, including the `allow` file.
    static let secretBytes = 64 << 10
    static let secretNameBytes = 100
    /// The maximum size of one request header that contains a secret. The limit is high, because signed tokens are
    /// long.
    static let secretHeaderBytes = 8 << 10
    /// The minimum length that a secret needs to be masked in output. Shorter secrets would match unrelated text.
    static let minMaskedSecretBytes = 8

    /// The maximum number of secrets that an `exec` task can pass to its program as environment variables.
    static let programVariables = 16
    /// The maximum number of arguments of a program run by `exec`.
    static let programArguments = 100
    /// The maximum length of one progress line that an `exec` program writes. The limit is large enough for a line of
    /// JSON that includes a checkpoint.
    static let programLineBytes = 16 << 10
    static let programLines = 100
    /// How often an `exec` task that is waiting to start its program checks whether it was cancelled.
    static let programCancellationPollSeconds = 0.25
    /// How long an `exec` program has to exit after SIGTERM before it gets SIGKILL. This is shorter than the node's
    /// grace period for a cancelled handler.
    static let programGracePeriod = Duration.seconds(3)
    /// How long an `exec` task keeps trying to start a program whose executable is still open for writing (ETXTBSY).
    static let programBusyTimeout = Duration.seconds(5)

    /// The maximum number of rows that a `data` task holds in memory. CSV input is streamed, and can have any size.
    static let dataRows = 500_000
    static let dataColumns = 1000
    /// The maximum number of cells that a `data` task holds in memory. Each cell takes 24 bytes, plus the storage of a
    /// long string.
    static let dataCells = 2_000_000
    /// The maximum size of one CSV record.
    static let recordBytes = 16 << 20
    /// The size of the chunks in which text input is read. Must be even, for UTF-16.
    static let inputChunkBytes = 256 << 10
    /// The number of records sampled to detect the CSV delimiter. The records are taken from the first `dialectBytes`
    /// bytes of the input.
    static let dialectRecords = 20
    static let dialectBytes = 64 << 10
    static let skippedLines = 1000
    static let dataGroups = 50_000
    /// The maximum number of distinct values from one column that a `data` task quotes as examples in a message.
    static let exampleCells = 5
    /// The maximum length of each list in a query: filters, aggregates, sort keys, and columns to select or group by.
    static let dataClauses = 100

    /// The maximum number of pixels in an input image. Larger images are rejected before decoding.
    static let inputPixels = 64_000_000
    /// The maximum number of pixels in an output image.
    static let outputPixels = 16_000_000
    /// The maximum width or height of an output image.
    static let outputSide = 8192
    /// The maximum size of an encoded image that is returned inside a result. After base64 encoding adds one third, the
    /// image still fits in `Limits.resultBytes`.
    static let inlineImageBytes = 700 << 10
}
