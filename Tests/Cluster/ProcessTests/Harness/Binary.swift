import Foundation

@testable import ApusClientCommands

/// The `apus` executable under test.
enum Binary {
    /// Environment variables that only a debug build reads.
    private static let debugVariables: Set = ["TEST_APUS_TRAP", "TEST_APUS_KNOWN_TASK_FIELDS"]

    /// Returns `APUS_TEST_BINARY`. If that is not set, or if the node's `environment` needs a debug build, returns the
    /// path of the `apus` that was built with the tests.
    static func path(for environment: [String: String] = [:]) throws -> String {
        if debugVariables.isDisjoint(with: environment.keys),
            let configured = ProcessInfo.processInfo.environment["APUS_TEST_BINARY"]
        {
            return configured
        }
        return try testBuildDirectory() + "/apus"
    }

    /// The directory of the test bundle and the products that were built with it, regardless of which tool loaded the bundle.
    static func testBuildDirectory() throws -> String {
        let bundlePaths = [CommandLine.arguments[0]] + CommandLine.arguments.filter { $0.hasSuffix(".xctest") }
        for bundlePath in bundlePaths {
            let directory = URL(filePath: bundlePath).deletingLastPathComponent()
            if FileManager.default.isExecutableFile(atPath: directory.path + "/apus") { return directory.path }
        }
        throw HarnessError("no apus binary next to \(bundlePaths): build it, or set APUS_TEST_BINARY")
    }

    /// The executable of the previous release, which `scripts/test --thorough` builds.
    static let previousRelease = ProcessInfo.processInfo.environment["APUS_TEST_EARLIER_BINARY"]

    /// The version of `apus` that a node runs.
    enum Version {
        case tested
        /// The debug build, which treats the newest task field as unknown.
        case withoutNewestTaskField
        case previousRelease

        func path(for environment: [String: String]) throws -> String {
            guard self == .previousRelease else { return try Binary.path(for: environment) }
            guard let path = Binary.previousRelease else { throw HarnessError("APUS_TEST_EARLIER_BINARY is not set") }
            return path
        }

        var environment: [String: String] {
            self == .withoutNewestTaskField ? ["TEST_APUS_KNOWN_TASK_FIELDS": "15"] : [:]
        }
    }

    /// The environment of this process without `APUS_` variables, which would change the behavior under test.
    static var environment: [String: String] {
        ProcessInfo.processInfo.environment.filter { !$0.key.hasPrefix("APUS_") }
    }

    /// Runs a command to completion. Returns its exit code and its combined standard output and standard error.
    static func run(
        _ arguments: [String], home: String, within timeout: Duration = .seconds(60)
    ) async throws -> (code: Int32, output: String) {
        let log = home + ".output-\(UUID().uuidString)"
        let process = try launchDetached(
            executable: path(), arguments: arguments, environment: environment.merging(["APUS_HOME": home]) { $1 },
            logPath: log)
        let code = try await exitCode(of: process, within: timeout)
        return (code, try String(contentsOfFile: log, encoding: .utf8))
    }
}

/// Waits for a child process to exit. Returns its exit code, or 128 plus the number of the signal that killed it.
func exitCode(of process: ProcessIdentity, within timeout: Duration) async throws -> Int32 {
    var status: Int32 = 0
    let hasExited = try await pollUntil(within: timeout, every: .milliseconds(5)) {
        waitpid(process.pid, &status, WNOHANG) == process.pid
    }
    guard hasExited else {
        process.sendSignal(SIGKILL)
        throw HarnessError("process \(process.pid) has not exited after \(timeout)")
    }
    let signal = status & 0x7F
    return signal == 0 ? (status >> 8) & 0xFF : 128 + signal
}
