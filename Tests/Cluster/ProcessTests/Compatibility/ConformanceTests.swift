import ApusAPIModel
import ApusAPIReports
import ApusMutator
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Third-party tools check the server against its own OpenAPI document.
    @Suite(.secondTier) struct Conformance {
        static let python = ProcessInfo.processInfo.environment["APUS_PYTHON"]

        /// Paths that the fuzzer must skip, because they would drain or stop the node under test.
        private static let excludedPaths = "^/api/(cluster|nodes/[^/]+)/(drain|leave)$"

        /// The Schemathesis configuration.
        ///
        /// `positive_data_acceptance` is disabled because a schema cannot express that a time must be in the future,
        /// that a string has a byte limit, or that a task exists. Status 207 rejects part of a batch, and 413 rejects a
        /// batch with too many tasks. Statuses 503 and 504 are valid because one generated request sets a queue's
        /// maximum length to 0.
        private static let configuration = """
            [checks]
            positive_data_acceptance.enabled = false
            negative_data_rejection.expected-statuses = [
                "400", "404", "405", "406", "409", "413", "415", "422", "428", "431", "207"
            ]
            not_a_server_error.expected-statuses = ["2xx", "3xx", "4xx", "503", "504"]
            """

        /// The configuration for the run with a read-only token. Status 404 occurs when a generated parameter changes
        /// the route, and 503 when a node is too busy to renew its permit.
        private static let readOnlyConfiguration = """
            [checks]
            positive_data_acceptance.enabled = false
            not_a_server_error.expected-statuses = ["403", "404", "503"]
            """

        /// A fixed seed generates the same requests regardless of machine speed. A thorough run uses a random seed.
        private static let seed = isThorough ? Int.random(in: 1...1_000_000) : 1

        @Test(.enabled(if: python != nil, "requires schemathesis, which scripts/test installs and locates"))
        func openAPIDocumentIsValidAndServerConformsToIt() async throws {
            let python = try #require(Self.python)
            let directory = FileManager.default.temporaryDirectory.appending(path: "apus-api-\(UUID().uuidString)").path
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
            defer { try? FileManager.default.removeItem(atPath: directory) }
            let settings = directory + "/schemathesis.toml"
            try Self.configuration.write(toFile: settings, atomically: true, encoding: .utf8)
            let readOnlySettings = directory + "/refusing.toml"
            try Self.readOnlyConfiguration.write(toFile: readOnlySettings, atomically: true, encoding: .utf8)

            try await LocalCluster.run { cluster in
                let document = cluster.nodes[0].url + "/openapi.json"
                let validation = try await runPython(
                    python,
                    [
                        "-c",
                        "import json, sys, urllib.request, openapi_spec_validator as v; "
                            + "v.validate(json.load(urllib.request.urlopen(sys.argv[1]))); print('valid')", document,
                    ], in: directory)
                #expect(validation.code == 0, "\(validation.output.suffix(4000))")
                #expect(validation.output.contains("valid"))

                // With a read-only token, every write must be rejected as documented, including the requests that stop
                // nodes.
                let token = try await cluster.nodes[0].send(.post, "/api/tokens/reader", body: #"{"scopes": ["read"]}"#)
                    .decodeSuccessBody(as: NewTokenDocument.self).token
                let readOnlyRun = try await runPython(
                    python,
                    [
                        "-m", "schemathesis.cli", "--config-file", readOnlySettings, "run", document,
                        "--exclude-method", "GET",
                        "--header", "Authorization: Bearer \(token)", "--phases", "fuzzing", "--mode", "positive",
                        "--max-examples", "2", "--no-color", "--generation-database", "none", "--warnings", "off",
                        "--seed",
                        String(Self.seed),
                    ], in: directory)
                #expect(readOnlyRun.code == 0, "\(readOnlyRun.output.suffix(8000))")

                // Send the requests to a different node than the one that served the document.
                let conformance = try await runPython(
                    python,
                    [
                        "-m", "schemathesis.cli", "--config-file", settings, "run", document, "--url",
                        cluster.nodes[1].url, "--exclude-path-regex", Self.excludedPaths,
                        "--max-examples", isThorough ? "40" : "4",
                        "--continue-on-failure", "--request-timeout", "70", "--no-color", "--generation-database",
                        "none", "--warnings", "off", "--seed", String(Self.seed),
                    ], in: directory)
                #expect(conformance.code == 0, "\(conformance.output.suffix(8000))")
                for node in cluster.nodes { #expect(node.isAlive, "\(node.name) has exited") }
                try await cluster.awaitHealthy()
                for line in conformance.output.split(separator: "\n") where line.contains("generated") {
                    print("measured: schemathesis: \(line.trimmingCharacters(in: .whitespaces))")
                }
            }
        }

        private func runPython(_ python: String, _ arguments: [String], in directory: String) async throws
            -> (code: Int32, output: String)
        {
            let log = directory + "/output-\(UUID().uuidString)"
            let shell = try launchDetached(
                executable: "/bin/sh",
                arguments: ["-c", "cd \"$1\" && shift && exec \"$@\"", "sh", directory, python] + arguments,
                environment: Binary.environment, logPath: log)
            // The fuzzer shares the processors with other tests, so it gets nearly all the time that the suite allows.
            let code = try await exitCode(of: shell, within: .seconds(isThorough ? 780 : 320))
            return (code, try String(contentsOfFile: log, encoding: .utf8))
        }
    }
}
