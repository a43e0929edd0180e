import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;

/** Converts a PEM bundle to a trust store: Certificates.java BUNDLE STORE. */
class Certificates {
    public static void main(String[] files) throws Exception {
        // Java opens its own store without a password, which a PKCS12 store would not allow.
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        int number = 0;
        try (FileInputStream bundle = new FileInputStream(files[0])) {
            for (Certificate certificate : CertificateFactory.getInstance("X.509").generateCertificates(bundle)) {
                store.setCertificateEntry("authority-" + number++, certificate);
            }
        }
        try (FileOutputStream out = new FileOutputStream(files[1])) {
            store.store(out, "changeit".toCharArray());
        }
    }
}
