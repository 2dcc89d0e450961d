import ApusClientCommands
import ApusEventLoop
import ApusNodeCore
import ApusNodeHost
import ApusPrimitives
import ApusSecurity
import Foundation
import Logging
import Synchronization

/// Holds the HTTPS certificate and its private key, and reloads them when their files change.
///
/// A renewal writes the two files one after the other, so they may be incomplete or mismatched. In that case the
/// previous pair stays in use.
final class CertificateReloader: Sendable {
    private let files: WatchedFiles
    private let initialContents: WatchedFiles.Contents
    private let current: Mutex<(certificate: ServerCertificate, rejection: String?)>

    /// Loads the certificate and key. An expired certificate is accepted at startup, because failing to start would
    /// take the node out of the cluster as well as off HTTPS.
    init(certificate: String, key: String) throws(CommandFailure) {
        let files = WatchedFiles(paths: [certificate, key])
        let pair: ServerCertificate
        let contents: WatchedFiles.Contents
        do {
            contents = try files.read()
            pair = try ServerCertificate(chain: contents[0], key: contents[1])
        } catch {
            throw CommandFailure(
                "\(NodeSetting.httpCertificate.flag) \(certificate), \(NodeSetting.httpCertificateKey.flag) \(key): \(error)",
                code: 78)
        }
        self.files = files
        initialContents = contents
        current = Mutex((pair, nil))
    }

    var state: CertificateState {
        current.withLock { CertificateState($0.certificate, rejection: $0.rejection) }
    }

    /// Returns the TLS network on which the node's HTTP servers listen.
    func secureNetwork(for node: Node) -> any StreamNetwork {
        SecureNetwork(
            serving: { [self] in current.withLock { $0.certificate } }, over: node.clientNetwork,
            scheduler: node.scheduler)
    }

    /// Reloads the certificate whenever its files change, until the task is cancelled.
    func reloadOnFileChanges(logger: Logger) async {
        await files.watchForChanges(from: initialContents) { readResult in
            do {
                let next = try validatedCertificate(from: try readResult.get())
                current.withLock { $0 = (next, nil) }
                logger.info("certificate reloaded", metadata: ["ends": "\(state.expiresAt.rfc3339)"])
                return true
            } catch {
                current.withLock { $0.rejection = "\(error)" }
                return false
            }
        }
    }

    private func validatedCertificate(from contents: WatchedFiles.Contents) throws -> ServerCertificate {
        let next = try ServerCertificate(chain: contents[0], key: contents[1])
        let now = Timestamp(milliseconds: Int64(Date().timeIntervalSince1970 * 1000))
        for (index, certificate) in next.chain.enumerated() {
            let name = index == 0 ? "the new certificate" : "the intermediate certificate \(certificate.subject)"
            guard now >= certificate.notBefore else {
                throw CommandFailure("\(name) is not valid until \(certificate.notBefore.rfc3339)")
            }
            guard now < certificate.notAfter else {
                throw CommandFailure("\(name) expired at \(certificate.notAfter.rfc3339)")
            }
        }
        return next
    }
}
