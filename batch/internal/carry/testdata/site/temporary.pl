# Depends on the paths of its first allocation in every way that it can.
use Cwd;
use IO::Socket::UNIX;

chdir $ENV{TMPDIR} or die $!;
my $tmp = getcwd;
my @servers = map { IO::Socket::UNIX->new(Local => $_, Listen => 5) or die $! } "$tmp/far", 'near';
my $client = IO::Socket::UNIX->new(Peer => "$tmp/far") or die $!;
my $accepted = $servers[0]->accept;
open my $staged, '<', "$ENV{LOCAL}/in" or die $!;
open my $result, '>', "$ENV{LOCAL}/result" or die $!;
open my $deleted, '+>', undef or die $!;
for my $gate (1, 2) {
	syswrite $_, "$gate\n" for $client, $result, $deleted;
	system "echo $gate >>$tmp/closed; cd $ENV{LOCAL}; gate $gate; cat in $ENV{TMPDIR}/closed" and die;
	IO::Socket::UNIX->new(Peer => $_->hostpath) and $_->accept or die $! for @servers;
	getcwd eq $tmp or die 'moved';
	print scalar <$accepted>;
}
seek $deleted, 0, 0;
print <$staged>, <$deleted>;
