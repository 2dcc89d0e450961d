import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation
import HTTPTypes
import Synchronization
import Testing

@testable import ApusClientCommands

/// The network address and namespace in which a test process runs.
struct LaunchContext: Sendable {
    /// The address at which other processes reach this process.
    var host = "127.0.0.1"
    /// A command prefix that replaces itself with the process, such as `ip netns exec NAME`.
    var commandPrefix: [String] = []

    func launch(
        _ executable: String, _ arguments: [String], environment: [String: String] = [:], log: String
    ) throws -> ProcessIdentity {
        let commandLine = commandPrefix + [executable] + arguments
        return try launchDetached(
            executable: commandLine[0], arguments: Array(commandLine.dropFirst()),
            environment: Binary.environment.merging(environment) { $1 },
            logPath: log)
    }
}

/// A node of a test cluster, with methods to control its process and call its API.
final class TestNode: Sendable {
    let name: String
    let httpPort: UInt16
    let peerPort: UInt16
    let log: String
    /// The directory that persists across restarts.
    let dataDirectory: String
    private let launchContext: LaunchContext
    private let arguments: [String]
    private let environment: [String: String]
    private let supervisor: Supervisor
    private let currentProcess: Mutex<ProcessIdentity?>

    var url: String { "http://127.0.0.1:\(httpPort)" }

    /// - Parameter extraArguments: Command-line arguments in addition to the name, addresses and data directory.
    init(
        name: String, httpPort: UInt16, peerPort: UInt16, directory: String,
        launchContext: LaunchContext = LaunchContext(),
        arguments extraArguments: [String], environment: [String: String] = [:], supervisor: Supervisor
    ) throws {
        self.name = name
        self.launchContext = launchContext
        self.httpPort = httpPort
        self.peerPort = peerPort
        self.supervisor = supervisor
        self.environment = environment
        log = directory + "/log"
        dataDirectory = directory + "/data"
        let peer = "\(launchContext.host):\(peerPort)"
        arguments =
            [
                "node", "--name", name, "--http", "127.0.0.1:\(httpPort)", "--peer", peer, "--gossip", peer,
                "--data", dataDirectory,
            ] + extraArguments
        currentProcess = Mutex(nil)
        try FileManager.default.createDirectory(atPath: dataDirectory, withIntermediateDirectories: true)
    }

    /// Returns an unstarted copy of this node with the same data directory. `settings` holds pairs of flags and values
    /// to add or replace.
    func overriding(_ settings: [String]) -> TestNode { TestNode(self, settings) }

    /// Returns an unstarted node with the same name and settings but with an empty data directory and new ports, as if
    /// on another machine.
    func makeReplacement() throws -> TestNode {
        let ports = try LocalCluster.choosePorts(2)
        let directory = dataDirectory + "-elsewhere-\(ports[0])"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        let peer = "\(launchContext.host):\(ports[1])"
        let settings = [
            "--http", "127.0.0.1:\(ports[0])", "--peer", peer, "--gossip", peer, "--data", directory,
        ]
        return TestNode(self, settings, httpPort: ports[0], peerPort: ports[1], dataDirectory: directory)
    }

    private init(
        _ other: TestNode, _ settings: [String], httpPort: UInt16? = nil, peerPort: UInt16? = nil,
        dataDirectory: String? = nil
    ) {
        name = other.name
        self.httpPort = httpPort ?? other.httpPort
        self.peerPort = peerPort ?? other.peerPort
        log = dataDirectory.map { $0 + ".log" } ?? other.log
        self.dataDirectory = dataDirectory ?? other.dataDirectory
        launchContext = other.launchContext
        supervisor = other.supervisor
        environment = other.environment
        currentProcess = Mutex(nil)
        var commandLine = other.arguments
        for index in stride(from: 0, to: settings.count, by: 2) {
            guard let flag = commandLine.firstIndex(of: settings[index]) else {
                commandLine += settings[index...(index + 1)]
                continue
            }
            commandLine[flag + 1] = settings[index + 1]
        }
        arguments = commandLine
    }

    // MARK: Process control

    private var process: ProcessIdentity {
        get throws {
            guard let process = currentProcess.withLock({ $0 }) else { throw HarnessError("\(name) was never started") }
            return process
        }
    }

    func start(_ version: Binary.Version = .tested) throws {
        let environment = environment.merging(version.environment) { $1 }
        let process = try launchContext.launch(
            version.path(for: environment), arguments, environment: environment, log: log)
        try supervisor.adopt(process)
        currentProcess.withLock { $0 = process }
    }

    func signal(_ number: Int32) throws {
        guard try process.sendSignal(number) else {
            throw HarnessError("\(name) has exited: " + logExcerpt(of: log, lineCount: 10))
        }
    }

    func kill() async throws {
        try signal(SIGKILL)
        try await reap()
    }

    /// Waits for the process to exit after a fatal signal.
    func reap() async throws { _ = try await exitCode(of: process, within: .seconds(5)) }

    /// Empties the data directory to simulate a lost disk.
    func wipe() throws {
        try FileManager.default.removeItem(atPath: dataDirectory)
        try FileManager.default.createDirectory(atPath: dataDirectory, withIntermediateDirectories: true)
    }

    /// Starts the node, and waits for it to exit by itself. Returns its exit code and output.
    func runUntilExit(within timeout: Duration = .seconds(20)) async throws -> (code: Int32, output: String) {
        let before = try logLength
        try start()
        let code = try await exitCode(of: process, within: timeout)
        return (code, try String(decoding: Data(contentsOf: URL(filePath: log)).dropFirst(before), as: UTF8.self))
    }

    /// The current size of the log in bytes, which lets a test read only later output.
    var logLength: Int {
        get throws {
            guard FileManager.default.fileExists(atPath: log) else { return 0 }
            return try Data(contentsOf: URL(filePath: log)).count
        }
    }

    /// Sends SIGTERM, waits for the node to leave, and returns its exit code.
    func terminate(within timeout: Duration) async throws -> Int32 {
        try signal(SIGTERM)
        return try await exitCode(of: process, within: timeout)
    }

    var isAlive: Bool { currentProcess.withLock { $0?.isAlive == true } }

    // MARK: HTTP API

    func send(_ method: HTTPRequest.Method, _ path: String, body: String? = nil) async throws -> ClusterClient.Response
    {
        try await ClusterClient.send(method, path, to: url, body: body.map { Array($0.utf8) }, timeout: .seconds(30))
    }

    func get<Document: Decodable>(_ path: String, as type: Document.Type) async throws -> Document {
        try await send(.get, path).decodeSuccessBody(as: type)
    }

    func submit(_ type: String, _ payload: String) async throws -> AcceptedDocument {
        let body = #"{"task_type": "\#(type)", "payload": \#(payload)}"#
        return try await send(.post, "/api/tasks", body: body).decodeSuccessBody(as: AcceptedDocument.self)
    }

    /// Submits one task, given as a JSON object.
    func submit(json task: String) async throws -> AcceptedDocument {
        try await send(.post, "/api/tasks", body: task).decodeSuccessBody(as: AcceptedDocument.self)
    }

    /// Submits `count` identical tasks in one batch, and expects all to be accepted.
    func submit(_ count: Int, _ type: String, _ payload: String) async throws -> [TaskID] {
        try await submit(Array(repeating: #"{"task_type": "\#(type)", "payload": \#(payload)}"#, count: count))
    }

    /// Submits tasks, each given as a JSON object, in one batch, and expects all to be accepted.
    func submit(_ tasks: [String]) async throws -> [TaskID] {
        let body = "[" + tasks.joined(separator: ",") + "]"
        let batch = try await send(.post, "/api/tasks/batch", body: body).decodeSuccessBody(as: BatchDocument.self)
        #expect(batch.rejected == 0, "\(batch.results.prefix(3))")
        return batch.results.compactMap { if case .accepted(let id) = $0 { id } else { nil } }
    }

    /// Makes a delayed task due. With a long `delay`, this lets a test decide when the task can start.
    func endDelay(of id: TaskID) async throws {
        let response = try await send(.patch, "/api/tasks/\(id)", body: #"{"run_at": null}"#)
        guard response.status == 200 else { throw HarnessError("cannot end the delay of \(id): \(response.problem)") }
    }

    func cluster() async throws -> ClusterDocument { try await get("/api/cluster", as: ClusterDocument.self) }
    func task(_ id: TaskID) async throws -> TaskDocument { try await get("/api/tasks/\(id)", as: TaskDocument.self) }
}
