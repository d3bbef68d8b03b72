"""users.py HOST:PORT: creates the SCRAM users that the suites expect. Needs confluent-kafka."""
import sys
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism as M, UserScramCredentialUpsertion
admin = AdminClient({"bootstrap.servers": sys.argv[1]})
for user, mechanism, password in [
    ("adminscram256", M.SCRAM_SHA_256, "admin-secret-256"), ("adminscram512", M.SCRAM_SHA_512, "admin-secret-512"),
    ("test", M.SCRAM_SHA_256, "test"), ("test", M.SCRAM_SHA_512, "test"),
]:
    change = UserScramCredentialUpsertion(user, ScramCredentialInfo(mechanism, 4096), password.encode())
    admin.alter_user_scram_credentials([change])[user].result(60)
