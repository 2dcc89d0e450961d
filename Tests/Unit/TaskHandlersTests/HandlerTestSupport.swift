import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import Foundation
import HTTPTypes
import Testing

@testable import ApusTaskHandlers

/// A temporary work directory that is deleted on deinitialization.
final class Workspace: Sendable {
    let path: String
    /// The shared HTTP client, which lives as long as the process and is never shut down.
    let http: OutboundHTTP
    private static let shared = Result { try OutboundHTTP(policy: .private) }

    init() throws {
        http = try Self.shared.get()
        path = FileManager.default.temporaryDirectory.path + "/apus-handlers-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
    }

    // Removal is best effort, because the system also clears its temporary directory.
    deinit { try? FileManager.default.removeItem(atPath: path) }

    func contents(of name: String) throws -> [UInt8] {
        Array(try Data(contentsOf: URL(fileURLWithPath: path + "/" + name)))
    }

    func write(_ bytes: some Sequence<UInt8>, to name: String) throws {
        try Data(bytes).write(to: URL(fileURLWithPath: path + "/" + name))
    }

    /// Returns the sorted names of the entries in a directory, without recursing.
    func names(in directory: String = "") throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: path + "/" + directory).sorted()
    }

    func attempt(
        _ payload: [UInt8], id: UInt64 = 1, attempt: UInt32 = 1, timeoutMilliseconds: UInt32 = 300_000
    ) throws -> TaskAttempt {
        TaskAttempt(
            id: TaskID(high: 0x0199_0000_0000_7000, low: 1 << 63 | id),
            spec: TaskSpec(type: "t", payload: payload, timeout: timeoutMilliseconds),
            token: FencingToken(run: 1, term: .first, attempt: attempt), deadline: Timestamp(milliseconds: 1),
            workDirectory: path,
            node: try #require(NodeName("node-1")))
    }

    func run(
        _ type: String, _ payload: String, id: UInt64 = 1, attempt: UInt32 = 1
    ) async throws -> OrderedJSON {
        let handler = try #require(BuiltinHandlers.makeHandlers(http: http).first { $0.taskType == type })
        return try JSONParser.parse(
            try await handler.run(try self.attempt(Array(payload.utf8), id: id, attempt: attempt)))
    }

    /// Runs a handler that is expected to fail and returns its error.
    func failure(_ type: String, _ payload: String) async throws -> HandlerError {
        try #require(await #expect(throws: HandlerError.self) { try await self.run(type, payload) })
    }
}

extension HTTPFields {
    /// The value of the named header. Nil if the header is missing or the name is invalid.
    subscript(name: String) -> String? { HTTPField.Name(name).flatMap { self[$0] } }
}

extension OrderedJSON {
    subscript(name: String) -> OrderedJSON? {
        guard case .object(let members) = self else { return nil }
        return members.first { $0.name == name }?.value
    }

    var text: String? {
        guard case .string(let text) = self else { return nil }
        return text
    }

    var count: Int? {
        guard case .integer(let value) = self else { return nil }
        return Int(value)
    }

    var elements: [OrderedJSON] {
        guard case .array(let elements) = self else { return [] }
        return elements
    }

    /// The value as JSON text, for building payloads.
    var rendered: String { String(decoding: bytes, as: UTF8.self) }
}

/// Returns `text` as a JSON string literal.
func quoted(_ text: String) -> String { OrderedJSON.string(text).rendered }

/// Runs Python as an independent reference implementation. The test script installs the required packages; a test whose
/// package is missing is reported as skipped.
enum Oracle {
    static let hasPython = succeeds("import email, csv")
    static let hasNumPy = succeeds("import numpy")
    static let hasPillow = succeeds("import PIL.Image, PIL.features; assert PIL.features.check('webp')")

    static let hasMailServer = succeeds("import aiosmtpd")

    private static let executable = ProcessInfo.processInfo.environment["APUS_PYTHON"] ?? "python3"

    private static func succeeds(_ script: String) -> Bool {
        guard let (status, _) = try? launch("import sys; sys.stderr = sys.stdout; " + script, "") else { return false }
        return status == 0
    }

    /// Runs `script` with the JSON `input` in the variable `data`, and returns the value that the script passes to
    /// `answer`.
    static func evaluate(_ script: String, _ input: OrderedJSON) throws -> OrderedJSON {
        let file = FileManager.default.temporaryDirectory.path + "/apus-oracle-\(UUID().uuidString)"
        try Data(input.bytes).write(to: URL(fileURLWithPath: file))
        // A leftover temporary file does not affect the result.
        defer { try? FileManager.default.removeItem(atPath: file) }
        let prelude = """
            import json, sys
            data = json.load(open(sys.argv[1], encoding='utf-8'))
            def answer(value): print(json.dumps(value))

            """
        let (status, output) = try launch(prelude + script, file)
        try #require(status == 0, "the oracle failed")
        return try JSONParser.parse(output)
    }

    /// A long-running script that prints one JSON value per line until its standard input closes.
    final class RunningScript {
        private let process = Process()
        private let input = Pipe()
        private let output = Pipe()

        init(_ script: String, _ argument: String) throws {
            process.executableURL = URL(fileURLWithPath: "/usr/bin/env")
            process.arguments = [Oracle.executable, "-c", script, argument]
            (process.standardInput, process.standardOutput) = (input, output)
            try process.run()
        }

        /// Returns the next JSON line. Blocks on a dedicated thread, because the script may be waiting for a task that
        /// needs a thread of Swift's pool.
        func readJSONLine() async throws -> OrderedJSON {
            let descriptor = output.fileHandleForReading.fileDescriptor
            let line: [UInt8] = await withCheckedContinuation { continuation in
                Thread.detachNewThread {
                    var (line, byte) = ([UInt8](), UInt8(0))
                    while read(descriptor, &byte, 1) == 1, byte != UInt8(ascii: "\n") { line.append(byte) }
                    continuation.resume(returning: line)
                }
            }
            return try JSONParser.parse(line)
        }

        func stop() {
            input.fileHandleForWriting.closeFile()
            _ = Oracle.status(of: process)
        }
    }

    private static func launch(_ script: String, _ argument: String) throws -> (Int32, [UInt8]) {
        let process = Process()
        process.executableURL = URL(fileURLWithPath: "/usr/bin/env")
        process.arguments = [executable, "-c", script, argument]
        let pipe = Pipe()
        process.standardOutput = pipe
        try process.run()
        let output = pipe.fileHandleForReading.readDataToEndOfFile()
        return (status(of: process), Array(output))
    }

    /// Waits for the exit status with `waitid` first, because Foundation can miss an exit while other tests start
    /// processes, and then waits forever.
    private static func status(of process: Process) -> Int32 {
        var end = siginfo_t()
        if waitid(P_PID, id_t(process.processIdentifier), &end, WEXITED | WNOWAIT) == 0 {
            return end._sifields._sigchld.si_status
        }
        process.waitUntilExit()
        return process.terminationStatus
    }
}

extension Trait where Self == ConditionTrait {
    static var needsLibvips: Self {
        .enabled(if: dlopen("libvips.so.42", RTLD_LAZY) != nil, "needs libvips, which scripts/setup --tests installs")
    }
}
