import Apus
import ApusMutator
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The Swift library with an HTTPS node. The other TLS tests are in `Tests/Libraries/Python/test_tls.py`.
    @Suite(.secondTier) struct SwiftTLS {
        private static let variable = "TEST_APUS_HTTPS_NODE"
        private static let trustedNodeURL = ProcessInfo.processInfo.environment[variable]

        /// `URLSession` trusts only the system's certificate authorities. This test therefore runs `aCallArrives` in a
        /// subprocess that has a test authority mounted over the system store.
        @Test(.enabled("requires mount namespaces") { await SmallDisk.isAvailable })
        func clientTrustsSystemCertificateAuthority() async throws {
            let supervisor = try Supervisor()
            let result: Result<Void, any Error>
            do { result = .success(try await runWithTestAuthority(in: supervisor)) } catch { result = .failure(error) }
            try await supervisor.tearDown()
            try result.get()
        }

        @Test(.enabled(if: trustedNodeURL != nil, "run by `clientTrustsSystemCertificateAuthority`"))
        func aCallArrives() async throws {
            let response = try await Client(try #require(Self.trustedNodeURL)).call("GET", "/api/cluster")
            #expect(String(decoding: response, as: UTF8.self).contains("secure-1"))
        }

        private func runWithTestAuthority(in supervisor: Supervisor) async throws {
            let directory = supervisor.directory
            func run(_ script: String, _ environment: [String: String] = [:]) async throws -> String {
                let log = directory + "/\(UUID().uuidString).log"
                let shell = try launchDetached(
                    executable: "/bin/sh", arguments: ["-ec", script, directory, CommandLine.arguments[0]],
                    environment: Binary.environment.merging(environment) { $1 }, logPath: log)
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
                name: "secure-1", httpPort: ports[0], peerPort: ports[1], directory: directory + "/node",
                arguments: [
                    "--http-certificate", directory + "/certs/ca-certificates.crt", "--http-certificate-key",
                    directory + "/key",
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
