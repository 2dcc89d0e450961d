import ApusCCurl
import ApusEventLoop

/// The system's CA bundle, if it is not where libcurl expects it.
private let relocatedBundle: String? = curl_version_info(CURLVERSION_SEVENTH).pointee.cainfo.flatMap {
    SystemCertificates.fallbackBundlePath(replacing: String(cString: $0))
}

/// Sets the CA certificates of a transfer: those in `file`, or those of the system if it is nil.
func trustCertificates(in file: String?, for easy: UnsafeMutableRawPointer) {
    if let bundle = file ?? relocatedBundle { apus_curl_set_text(easy, CURLOPT_CAINFO, bundle) }
    // libcurl also trusts a compiled-in directory, /etc/ssl/certs on Debian.
    if file != nil { apus_curl_set_text(easy, CURLOPT_CAPATH, nil) }
}
