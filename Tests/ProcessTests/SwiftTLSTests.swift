import Apus
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The library for Swift and a node with HTTPS. All else about TLS is in `Tests/Python/test_tls.py`.
    @Suite struct SwiftTLS {
        private static let variable = "TEST_APUS_HTTPS_NODE"
        private static let believedNode = ProcessInfo.processInfo.environment[variable]

        /// `URLSession` believes only the system's authorities. So these tests run once more, with others mounted over them.
        @Test(.enabled { await SmallDisk.arePermitted }) func anAuthorityOfTheSystemIsBelieved() async throws {
            let supervisor = try Supervisor()
            let result: Result<Void, any Error>
            do { result = .success(try await believe(in: supervisor)) } catch { result = .failure(error) }
            try await supervisor.end()
            try result.get()
        }

        @Test(.enabled(if: believedNode != nil, "`anAuthorityOfTheSystemIsBelieved` runs it"))
        func aCallArrives() async throws {
            let answer = try await Client(try #require(Self.believedNode)).call("GET", "/api/cluster")
            #expect(String(decoding: answer, as: UTF8.self).contains("secure-1"))
        }

        private func believe(in supervisor: Supervisor) async throws {
            let folder = supervisor.folder
            func run(_ script: String, _ environment: [String: String] = [:]) async throws -> String {
                let log = folder + "/\(UUID().uuidString).log"
                let shell = try launchDetached(
                    "/bin/sh", ["-ec", script, folder, CommandLine.arguments[0]],
                    environment: Binary.environment.merging(environment) { $1 }, log: log)
                let code = try await exitCode(of: shell, within: .seconds(120))
                let output = try String(contentsOfFile: log, encoding: .utf8)
                try #require(code == 0, "\(output)")
                return output
            }
            _ = try await run(
                """
                mkdir "$0/certs"
                openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=node \
                    -addext subjectAltName=IP:127.0.0.1 -keyout "$0/key" -out "$0/certs/ca-certificates.crt"
                """)
            let ports = try LocalCluster.choosePorts(2)
            let node = try TestNode(
                name: "secure-1", httpPort: ports[0], peerPort: ports[1], folder: folder + "/node",
                arguments: [
                    "--http-certificate", folder + "/certs/ca-certificates.crt", "--http-certificate-key",
                    folder + "/key",
                ], supervisor: supervisor)
            try node.start()
            let output = try await run(
                """
                curl -sf --noproxy '*' --retry 60 --retry-delay 1 --retry-all-errors --cacert "$0/certs/ca-certificates.crt" \
                    "$\(Self.variable)/readyz"
                unshare --mount sh -ec 'mount --bind "$0/certs" /etc/ssl/certs
                    exec "$1" --testing-library swift-testing --filter SwiftTLS/aCallArrives' "$0" "$1"
                """, [Self.variable: "https://127.0.0.1:\(ports[0])"])
            #expect(output.contains("aCallArrives() passed"), "\(output)")
        }
    }
}
