import ApusEventLoop
import Dispatch
import Glibc

/// Files that belong together, and that a running node reads again: every 10 s, and at SIGHUP.
///
/// A change is found by the content, since orchestrators exchange links and keep the times of files.
struct WatchedFiles: Sendable {
    /// What is in each of the files, in their order.
    typealias Contents = [[UInt8]]

    struct Unreadable: Error, Equatable, CustomStringConvertible {
        let description: String
    }

    static let maxFileBytes = SettingFile.maxBytes

    /// Done once: Dispatch sets a handler for the first source of a signal, and a later call would take that away from all.
    static let ignoreHangUp: Void = { signal(SIGHUP, SIG_IGN) }()

    let paths: [String]
    var interval = Duration.seconds(10)

    /// Reads them now, on the caller's thread: for the start.
    func read() throws(Unreadable) -> Contents {
        var contents = Contents()
        for path in paths {
            guard Self.fileType(of: path) != S_IFDIR else { throw Unreadable(description: "`\(path)` is a directory") }
            let bytes: [UInt8]?
            do {
                bytes = try DurableFile.read(path, upTo: Self.maxFileBytes)
            } catch {
                throw Unreadable(description: "\(error)")
            }
            guard let bytes else { throw Unreadable(description: "file `\(path)` does not exist") }
            contents.append(bytes)
        }
        return contents
    }

    /// Offers what is in the files whenever that is not what was taken last, until the task is cancelled.
    ///
    /// From here on SIGHUP does not end the process. A pipe can be read only once, so it is not watched.
    /// - Parameters:
    ///   - known: what has been taken at the start.
    ///   - take: says whether it has taken them. If not, the next look is offered in any case: a certificate gets valid by waiting.
    func watch(startingWith initialContents: Contents, _ apply: (Result<Contents, Unreadable>) async -> Bool) async {
        _ = Self.ignoreHangUp
        guard !paths.contains(where: { Self.fileType(of: $0) == S_IFIFO }) else { return }
        var applied: Contents? = initialContents
        for await readResult in periodicReads() {
            if let applied, readResult == .success(applied) { continue }
            let isApplied = await apply(readResult)
            applied = if isApplied, case .success(let contents) = readResult { contents } else { nil }
        }
    }

    /// A disk that hangs holds up a thread of its own, and neither the loop nor the pool.
    private func periodicReads() -> AsyncStream<Result<Contents, Unreadable>> {
        AsyncStream(bufferingPolicy: .bufferingNewest(1)) { continuation in
            let queue = DispatchQueue(label: "apus.files")
            let period = DispatchTimeInterval.milliseconds(Int(interval / .milliseconds(1)))
            let timer = DispatchSource.makeTimerSource(queue: queue)
            // The first look is now: a SIGHUP may have come since the start.
            timer.schedule(deadline: .now(), repeating: period)
            // `nonisolated(unsafe)`: sources may be cancelled from any thread.
            nonisolated(unsafe) let sources: [any DispatchSourceProtocol] = [
                timer, DispatchSource.makeSignalSource(signal: SIGHUP, queue: queue),
            ]
            for source in sources {
                source.setEventHandler { continuation.yield(Result { () throws(Unreadable) in try read() }) }
                source.resume()
            }
            continuation.onTermination = { _ in
                for source in sources { source.cancel() }
            }
        }
    }

    private static func fileType(of path: String) -> mode_t? {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_mode & S_IFMT : nil
    }
}
